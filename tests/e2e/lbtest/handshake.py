# SPDX-License-Identifier: MIT
"""What `openssl s_client` gets in a TLS handshake. Python's module `ssl` tells too little."""
import re

from .net import CLIENT
from .process import run

ECDSA_ONLY = {"-tls1_2": "-cipher ECDHE-ECDSA-AES128-GCM-SHA256",
              "-tls1_3": "-sigalgs ecdsa_secp256r1_sha256"}
RSA_ONLY = {"-tls1_2": "-cipher ECDHE-RSA-AES128-GCM-SHA256",
            "-tls1_3": "-sigalgs rsa_pss_rsae_sha256"}

_FACTS = {"version": r"^ +Protocol +: (\S+)|^New, (TLSv1.3)", "cipher": r"Cipher is (\S+)",
          "subject": r"^subject=.*CN ?= ?(.+)", "alpn": r"^ALPN protocol: (\S+)",
          "group": r"(?:Temp Key:|Negotiated TLS1.3 group:) (.+)",
          "stapled": r"Serial Number: (\w+)"}


def has_post_quantum():
    return "X25519MLKEM768" in run("openssl", "list", "-kem-algorithms").stdout


def shake(net, address, options="", name="app.example"):
    """The facts of a handshake, by the keys of _FACTS. None: it has failed."""
    r = run(*net.inside(CLIENT), "openssl", "s_client", "-connect", f"{address[0]}:{address[1]}",
            *(["-servername", name] if name else ["-noservername"]), *options.split(),
            "-no-CAfile", "-no-CApath", "-no-CAstore", stdin="Q\n", check=False)
    if r.returncode:
        assert "CONNECTED" in r.stdout or "alert" in r.stderr, r.stderr
        return None
    found = {fact: re.search(pattern, r.stdout, re.M) for fact, pattern in _FACTS.items()}
    return {fact: match and match[match.lastindex] for fact, match in found.items()}
