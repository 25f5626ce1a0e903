# SPDX-License-Identifier: MIT
"""How servers answer each kind of check, when they are well and when they are ill."""
import struct

from .plan import Dialogue


def http(status=200, body="ready", ill_status=503, ill_body="busy"):
    def response(code, text):
        return (f"HTTP/1.1 {code} Status\r\nContent-Length: {len(text)}\r\n"
                f"Connection: close\r\n\r\n{text}").encode()
    return Dialogue((b"", response(status, body)), (b"", response(ill_status, ill_body)), True)


def pgsql(sqlstate="57P03"):
    """The default says that the server is starting. With 28000 it rejects the user."""
    error = b"SFATAL\0VFATAL\0C" + sqlstate.encode() + b"\0Mnot now\0\0"
    return Dialogue((b"", b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I"),
                    (b"", b"E" + struct.pack("!I", len(error) + 4) + error))


def _mysql_packet(number, payload):
    return struct.pack("<I", len(payload) | number << 24) + payload


_MYSQL_GREETING = _mysql_packet(
    0, b"\x0a5.7.44\0" + struct.pack("<I8sxHBHHB10x", 1, b"12345678", 0xf7ff, 8, 2, 0x81ff, 21)
    + b"123456789012\0mysql_native_password\0")
_MYSQL_OK = _mysql_packet(2, b"\0\0\0\x02\0\0\0")
MYSQL = Dialogue((_MYSQL_GREETING, _MYSQL_OK),
                 (_mysql_packet(0, b"\xff\x10\x04Too many connections"),), True)
MYSQL_DENIES = Dialogue(MYSQL.well, (_MYSQL_GREETING,
                                     _mysql_packet(2, b"\xff\x15\x04#28000Access denied")), True)

REDIS = Dialogue((b"", b"+PONG\r\n"), (b"", b"-LOADING the data set\r\n"))
SMTP = Dialogue((b"220 mail.example\r\n", b"250 hello\r\n", b"221 bye\r\n"),
                (b"421 not now\r\n",), True)
# The response to a bind, with the result "success" or "unavailable".
LDAP = Dialogue(*((b"", bytes.fromhex(f"300c02010161070a01{result}04000400"))
                  for result in ("00", "34")))
