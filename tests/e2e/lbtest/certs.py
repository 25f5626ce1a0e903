# SPDX-License-Identifier: MIT
"""A certificate authority for tests that issues good and bad certificates with `openssl`."""
import datetime
import itertools
from pathlib import Path

from .process import run

_numbers = itertools.count(1)

_CONFIG = """
[ca]
default_ca = own
[own]
dir = {folder}
database = {folder}/index.txt
new_certs_dir = {folder}
rand_serial = yes
default_md = sha256
default_crl_days = 30
policy = any
unique_subject = no
email_in_dn = no
[any]
commonName = optional
organizationName = optional
"""


class Pair:
    """A certificate (with its chain) and its key, as files."""

    def __init__(self, cert, key):
        self.cert, self.key = cert, key

    def config(self):
        return {"cert": str(self.cert), "key": str(self.key)}


_KINDS = {"ec": ["EC", "-pkeyopt", "ec_paramgen_curve:P-256"],
          "p521": ["EC", "-pkeyopt", "ec_paramgen_curve:P-521"],
          "rsa": ["RSA", "-pkeyopt", "rsa_keygen_bits:2048"], "ed25519": ["ED25519"]}


def new_key(path):
    run("openssl", "genpkey", "-algorithm", *_KINDS["ec"], "-out", path)
    return path


def _request(key, subject, *options, kind="ec"):
    """Writes a new key to the file <key>, and runs `openssl req` with it."""
    run("openssl", "req", "-newkey", *_KINDS[kind], "-noenc", "-keyout", key, "-subj", subject,
        *options, seconds=120)


class Authority:
    """An authority that signs its own certificate, or has it signed by <issuer> until <end>."""

    def __init__(self, folder, name="test authority", issuer=None, end=None):
        self.folder = Path(folder) / f"authority{next(_numbers)}"
        self.folder.mkdir()
        self.cert, self.key = self.folder / "ca.pem", self.folder / "ca.key"
        (self.folder / "index.txt").touch()
        self.config_file = self.folder / "ca.cnf"
        self.config_file.write_text(_CONFIG.format(folder=self.folder))
        limits = ["basicConstraints=critical,CA:TRUE", "keyUsage=critical,keyCertSign,cRLSign"]
        if issuer:
            issuer.sign_authority(self, name, limits, end)
        else:
            _request(self.key, f"/CN={name}", "-x509", "-days", 3650, "-addext", limits[0],
                     "-addext", limits[1], "-out", self.cert)

    def sign_authority(self, other, name, limits, end=None):
        request, extensions = other.folder / "ca.csr", other.folder / "ca.ext"
        _request(other.key, f"/CN={name}", "-out", request)
        extensions.write_text("\n".join(limits) + "\n")
        run("openssl", "ca", "-batch", "-notext", "-config", self.config_file, "-keyfile", self.key,
            "-cert", self.cert, "-in", request, "-extfile", extensions, "-out", other.cert,
            *(["-enddate", end] if end else ["-days", 3650]))

    def issue(self, *names, cn=None, subject=None, kind="ec", start=None, end=None,
              usage="serverAuth", more=""):
        """
        Issues a certificate for <names>, host names or IP addresses. <start> and <end> have the
        form YYYYMMDDHHMMSSZ; <more> is a line of extensions. <subject>: instead of a common name.
        """
        number = next(_numbers)
        cert, key, request, extensions = (self.folder / f"{number}.{suffix}"
                                          for suffix in ("pem", "key", "csr", "ext"))
        _request(key, subject or f"/CN={cn or (names or ('x',))[0]}", "-out", request, kind=kind)
        text = f"basicConstraints=critical,CA:FALSE\nextendedKeyUsage={usage}\n{more}\n"
        if names:
            text += "subjectAltName=" + ",".join(
                ("IP:" if n.replace(".", "").isdigit() or ":" in n else "DNS:") + n for n in names)
        extensions.write_text(text + "\n")
        times = [*(["-startdate", start] if start else []),
                 *(["-enddate", end] if end else ["-days", 30])]
        run("openssl", "ca", "-batch", "-notext", "-config", self.config_file, "-keyfile", self.key,
            "-cert", self.cert, "-in", request, "-extfile", extensions, "-out", cert, *times)
        return Pair(cert, key)

    def revoke(self, pair):
        run("openssl", "ca", "-config", self.config_file, "-keyfile", self.key, "-cert", self.cert,
            "-revoke", pair.cert)

    def crl(self, seconds=30 * 86400):
        """
        Writes the revocation list as it is now to a new file, and returns its path. The list
        expires after <seconds>.
        """
        path = self.folder / f"{next(_numbers)}.crl"
        run("openssl", "ca", "-config", self.config_file, "-keyfile", self.key, "-cert", self.cert,
            "-gencrl", "-crlsec", seconds, "-out", path)
        return path

    def ocsp(self, pair, hours=1, status="GOOD", since=2):
        """
        Writes an OCSP response about <pair> to a new file, and returns its path. The response is
        valid from <since> hours ago until <hours> from now; None: without an end.
        """
        # Imported here, because only this method needs the package.
        from cryptography import x509  # pylint: disable=import-outside-toplevel
        from cryptography.hazmat.primitives import hashes, serialization
        from cryptography.x509 import ocsp
        now = datetime.datetime.utcnow()
        own = x509.load_pem_x509_certificate(self.cert.read_bytes())
        cert = x509.load_pem_x509_certificate(pair.cert.read_bytes())
        key = serialization.load_pem_private_key(self.key.read_bytes(), None)
        revoked = now - datetime.timedelta(hours=since) if status == "REVOKED" else None
        response = ocsp.OCSPResponseBuilder().add_response(
            cert, own, hashes.SHA1(), getattr(ocsp.OCSPCertStatus, status),
            now - datetime.timedelta(hours=since),
            now + datetime.timedelta(hours=hours) if hours is not None else None, revoked,
            None).responder_id(ocsp.OCSPResponderEncoding.HASH, own).sign(key, hashes.SHA256())
        path = self.folder / f"{next(_numbers)}.ocsp"
        path.write_bytes(response.public_bytes(serialization.Encoding.DER))
        return path
