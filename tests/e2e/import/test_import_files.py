# SPDX-License-Identifier: MIT
"""lb-import as a command: its files, includes, limits and exit codes."""
import os
import subprocess

import pytest
import yaml

from lbtest.compared import IMPORTER

SERVER = "server { listen 80; proxy_pass 10.0.0.1:80; }\n"
LISTEN = "listen a\n bind :80\n server s 10.0.0.1:80\n"


@pytest.fixture
def importer(tmp_path):
    def call(files, *words, **more):
        for name, text in files.items():
            (tmp_path / name).parent.mkdir(exist_ok=True)
            (tmp_path / name).write_text(text)
        return subprocess.run([IMPORTER, *(words or [next(iter(files))])], cwd=tmp_path, text=True,
                              capture_output=True, timeout=60, check=False, **more)
    return call


def test_includes_are_found_beside_the_main_file_and_named_in_remarks(importer):
    done = importer({"etc/nginx.conf": "events {}\nstream { include s/*.conf; }\n",
                     "etc/s/b.conf": "server { listen 81; include deny; proxy_pass u;\n js_x y; }",
                     "etc/s/a.conf": "upstream u { server 10.0.0.2:80; }\n" + SERVER,
                     "etc/deny": "deny 10.9.0.0/16;\n"})
    assert done.returncode == 2
    assert "etc/s/b.conf:2: differs: `js_x`" in done.stderr
    assert "# s/b.conf:2: differs: `js_x`" in done.stdout
    rules = yaml.safe_load(done.stdout)["rules"]
    assert [(r["listen"], r.get("deny_list")) for r in rules] == [
        ("0.0.0.0:80", None), ("0.0.0.0:81", ["10.9.0.0/16"])]


def test_several_files_and_a_pipe_are_one_configuration(importer):
    done = importer({"a.cfg": "defaults\n retries 7\n"}, "a.cfg", "-", input=LISTEN)
    assert done.returncode == 0 and yaml.safe_load(done.stdout)["rules"][0]["retries"] == 7


def test_a_file_to_include_has_no_defaults(importer):
    files = {"h.cfg": LISTEN + LISTEN.replace("listen a", "listen b").replace(" :80", " :81")}
    assert yaml.safe_load(importer(files).stdout)["defaults"]["retries"] == 3
    alone = yaml.safe_load(importer(files, "--no-defaults", "h.cfg").stdout)
    assert list(alone) == ["rules"] and [r["retries"] for r in alone["rules"]] == [3, 3]


def test_names_and_certificates_come_from_the_files_that_haproxy_reads(importer, tmp_path):
    done = importer({"h.cfg": "frontend f\n bind :443\n tcp-request inspect-delay 1s\n"
                              " tcp-request content accept if { req.ssl_hello_type 1 }\n"
                              " use_backend a if { req.ssl_sni -f names }\n"
                              "listen a\n bind :444 ssl crt certs/\n server s 10.0.0.1:80\n",
                     "names": "# ours\na.org\r\n b.org\n",
                     "certs/b.pem": "", "certs/a.pem": "", "certs/a.pem.key": ""})
    routed, encrypted = yaml.safe_load(done.stdout)["rules"]
    assert done.returncode == 0 and routed["routes"][0]["names"] == ["a.org", "b.org"]
    assert encrypted["tls"]["cert"] == f"{tmp_path}/certs/"


@pytest.mark.parametrize(("entries", "key", "value"), [
    ("10.0.0.0/8\n", "allow_list_file", "FOLDER/good"),
    ("10.0.0.0/255.0.0.0\n", "allow_list", ["10.0.0.0/8"]),
    ("# nobody\n", "deny_list", ["0.0.0.0/0", "::/0"])])
def test_a_list_stays_a_file_only_if_the_daemon_reads_it(importer, tmp_path, entries, key, value):
    done = importer({"h.cfg": LISTEN + " tcp-request connection reject unless { src -f good }\n",
                     "good": entries})
    rule = yaml.safe_load(done.stdout.replace(str(tmp_path), "FOLDER"))["rules"][0]
    assert done.returncode == (2 if key == "deny_list" else 0) and rule[key] == value


def test_standard_names_of_ciphers_are_kept_and_named(importer):
    name = "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"
    done = importer({"h.cfg": LISTEN.replace(":80", f":443 ssl crt a.pem ciphers {name}", 1)})
    assert yaml.safe_load(done.stdout)["rules"][0]["tls"]["ciphers"] == name
    assert done.returncode == 2 and "standard names of ciphers" in done.stderr


REJECT = LISTEN + " tcp-request connection reject if { src -f list }\n"
BY_MAP = LISTEN + "frontend f\n bind :81\n use_backend %[src,map_ip(list)]\n"
INCLUDE = SERVER.replace("80;", "80; include list;", 1)


@pytest.mark.parametrize("entries", ["", "# filled by a script\n\n"])
def test_an_empty_list_stays_a_file_or_is_a_difference(importer, tmp_path, entries):
    done = importer({"main": REJECT, "list": entries})
    assert done.returncode == 0
    assert yaml.safe_load(done.stdout)["rules"][0]["deny_list_file"] == f"{tmp_path}/list"
    for text in (REJECT.replace("list }", "list 10.0.0.1 }"), BY_MAP, INCLUDE):
        done = importer({"main": text})
        assert done.returncode == 2 and "list is empty" in done.stderr, text


@pytest.mark.parametrize(("files", "both"), [
    ({"main": REJECT, "list": "10.1.1.1|10.2.2.2|"}, False),
    ({"main": BY_MAP, "list": "10.1.1.1 a|10.2.2.2 a|"}, False),
    ({"main": LISTEN + " server t 10.1.1.1:1| server u 10.2.2.2:1|\n"}, False),
    ({"main": INCLUDE, "list": "deny 10.1.1.1;|deny 10.2.2.2;|"}, True),
    ({"main": INCLUDE, "list": "deny 10.1.1.1; # old|deny 10.2.2.2;|"}, False)])
def test_lines_that_end_in_cr_are_read_as_the_original_does_and_named(importer, files, both):
    def imported(end):
        return importer({name: text.replace("|", end) for name, text in files.items()})
    assert imported("\n").stdout == imported("\r\n").stdout == imported("\r\r\n").stdout
    done = imported("\r")
    assert done.returncode == 2 and done.stderr.count("differs") == 1
    assert "end the lines with LF" in done.stderr
    assert "10.1.1.1" in done.stdout and ("10.2.2.2" in done.stdout) == both


@pytest.mark.parametrize(("files", "both"), [
    ({"main": LISTEN + " server t 10.1.1.1:1\n\r server u 10.2.2.2:1\n"}, True),
    ({"main": REJECT, "list": "10.1.1.1\n\r10.2.2.2\n"}, False),
    ({"main": LISTEN.replace(":80", ":443 ssl crt-list list", 1),
      "list": "10.1.1.1.pem\n\r10.2.2.2.pem\n"}, False)])
def test_a_line_that_begins_with_cr_counts_only_where_haproxy_reads_it(importer, files, both):
    done = importer(files)
    assert "10.1.1.1" in done.stdout and ("10.2.2.2" in done.stdout) == both


def test_a_certificate_beside_the_file_of_nginx_is_found_from_any_folder(importer, tmp_path):
    done = importer({"n.conf": SERVER.replace("80;", "443 ssl; ssl_certificate a.pem;", 1),
                     "a.pem": ""})
    assert yaml.safe_load(done.stdout)["rules"][0]["tls"]["cert"] == f"{tmp_path}/a.pem"


def test_a_missing_include_or_a_pipe_in_one_is_a_difference(importer, tmp_path):
    os.mkfifo(tmp_path / "pipe")
    done = importer({"n.conf": f"include gone;\ninclude pipe;\n{SERVER}"})
    assert done.returncode == 2
    assert "n.conf:1: differs: `include`: gone is left out: No such file" in done.stderr
    assert "n.conf:2: differs: `include`: pipe is left out: not a regular file" in done.stderr


def test_a_variable_in_a_number_needs_its_value(importer):
    files = {"h.cfg": LISTEN + ' retries "$TRIES"\n'}
    assert "h.cfg:4: TRIES needs a value" in importer(files, env={}).stderr
    assert yaml.safe_load(importer(files, env={"TRIES": "9"}).stdout)["rules"][0]["retries"] == 9


@pytest.mark.parametrize(("word", "value"), [
    ("[$A]:81", "::1"), ("$A:81", "::1"), ("$A:81", "[::1]"), ("::$A:81", "1"), ("$A", "[::1]:81")])
def test_an_ipv6_address_in_a_variable_has_brackets(importer, word, value):
    done = importer({"h.cfg": f'listen a\n bind "{word}"\n server s "{word}"\n'}, env={"A": value})
    made = yaml.safe_load(done.stdout.replace("!env ", "").replace("${A}", value))["rules"][0]
    assert "[::1]:81" in str(made["listen"]) and "[::1]:81" in str(made["backends"]), done.stdout


def test_many_names_fit_into_one_route_and_routes_beyond_the_limit_are_named(importer):
    def imported(targets):
        entries = "".join(f"n{i}.org 10.0.0.1:{port};\n" for i, port in enumerate(targets))
        done = importer({"n.conf": f"map $ssl_preread_server_name $to {{\n{entries}}}\n"
                                   "server { listen 443; ssl_preread on; proxy_pass $to; }"})
        routes = yaml.safe_load(done.stdout)["rules"][0]["routes"]
        names = sum(len(s["names"]) for r in routes for s in r.get("match", [r]))
        return done.returncode, names, done.stderr.count("differs")
    assert imported([443] * 3000) == (0, 3000, 0)
    assert imported(range(1, 1031)) == (2, 1023, 7)


REFUSED = {
    "circle": ({"a": "include b;", "b": "\ninclude a;"}, "b:2: the includes form a circle"),
    "circle by a pattern": ({"a": "vrrp_sync_group g {\n}\ninclude *\n"}, "a:3: the includes form"),
    "fan": ({f"f{i}": f"include f{i + 1};" * 9 for i in range(15)} | {"f15": ""},
            "more than 8192 files"),
    "chain": ({f"f{i}": f"include f{i + 1};" for i in range(20)}, "nested more than 16 deep"),
    "blocks": ({"a": "stream {" * 100}, "a:1: blocks are nested more than 32 deep"),
    "brace": ({"a": "stream {\n server {\n"}, "a:2: the { of this block is not closed"),
    "quote": ({"a": LISTEN + " description 'x\n"}, "a:4: a quote is not closed"),
    "time": ({"a": LISTEN + " timeout connect 5x\n"}, "a:4: timeout: expected a time like 5s"),
    "binary": ({"a": LISTEN + "\0"}, "a:4: this is no text file"),
    "other program": ({"a": "rules: []\n"}, "a: this looks like no file of HAProxy"),
    "no rule": ({"a": "global\n daemon\n"}, "a: nothing in this file becomes a rule"),
}


@pytest.mark.parametrize("case", REFUSED)
def test_a_file_that_cannot_be_read_gives_a_message_and_no_output(importer, case):
    files, message = REFUSED[case]
    done = importer(files)
    assert (done.returncode, done.stdout) == (1, "") and message in done.stderr


def test_a_huge_or_endless_file_is_refused(importer, tmp_path):
    with open(tmp_path / "huge", "wb") as huge:
        huge.truncate(1 << 40)
    for done in (importer({}, "huge"), importer({}, "/dev/zero"), importer({"a": "include huge;"})):
        assert done.returncode == 1 and "too large" in done.stderr


@pytest.mark.parametrize("words", [("--from", "envoy", "a"), ("--what",), ("--from",), ("gone",)])
def test_a_wrong_command_line_does_not_look_like_a_result(importer, words):
    done = importer({"a": LISTEN}, *words)
    assert (done.returncode, done.stdout) == (1, "") and done.stderr
