# SPDX-License-Identifier: MIT
"""lbctl's manual page and shell completion list exactly what the program offers."""
import os
import re
import subprocess

import pytest

from lbtest.daemon import LBCTL, rule
from lbtest.process import ROOT, SAN, run

MANUAL = ROOT / "docs/lbctl.1"
COMPLETION = ROOT / "userspace/tools/lbctl/completion.bash"


@pytest.fixture(scope="module")
def words():
    """(commands, options) that `lbctl --help` lists."""
    text = run(LBCTL, "--help").stdout
    commands, _, options = text.partition("--socket")
    return (set(re.findall(r"^  ([a-z]+)", commands, re.M)),
            set(re.findall(r"^  (--[a-z-]+)", "  --socket" + options, re.M)))


def test_the_manual_page_lists_exactly_the_commands_and_options_of_lbctl(words):
    commands, options = words
    assert len(commands) >= 12 and len(options) >= 12
    text = MANUAL.read_text().replace("\\-", "-")
    body = text[text.index(".SH COMMANDS"):text.index(".SH OPTIONS")]
    assert set(re.findall(r"^\.BI? ([a-z]+)", body, re.M)) == commands
    assert set(re.findall(r"^\.BI? (--[a-z-]+)", text, re.M)) == options


def test_the_manual_page_is_well_formed():
    done = run("man", "--warnings", "-l", MANUAL)
    assert "LBCTL(1)" in done.stdout and not done.stderr, done.stderr


@pytest.mark.parametrize("field", ["why", "reason"])
def test_help_explains_every_word_of_the_log(field):
    table = (ROOT / f"include/lb/{field}s.def").read_text()
    rows = re.findall(r'^LB_\w+\(\w+, (\w+), "(.*)", "(.*)"\)$', table, re.M)
    assert len(rows) == table.count("\nLB_")
    for word, meaning, advice in rows:
        said = " ".join(run(LBCTL, "help", word.upper()).stdout.split())
        assert f"{field}={word} {meaning} {advice}".strip() in said
    listed = re.findall(rf"^{field}=(\w+)$", run(LBCTL, "help", field).stdout, re.M)
    assert listed == [row[0] for row in rows]


def test_help_explains_every_path_and_names_an_unknown_word():
    for path in complete("lbctl flows --carrier "):
        assert run(LBCTL, "help", f"carrier={path}").stdout.startswith(f"carrier={path}\n  The ")
    assert complete("lbctl help unse") == {"unseen"}
    assert "nonsense: no such word" in run(LBCTL, "help", "nonsense").stderr
    command = run(LBCTL, "help", "drain")
    assert command.stdout.startswith("usage:") and not command.stderr


def test_an_argument_with_a_line_end_is_refused_before_anything_is_sent(tmp_path):
    for given in (["ban", "192.0.2.1\n192.0.2.2", "--for", "1m"], ["ban", "192.0.2.1\r"],
                  ["flows", "--rule", "a\nreload"], ["top", "--once", "--rule", "a\nreload"],
                  ["remove", "web", "a\nreload", "--wait", "1s"]):
        done = run(LBCTL, "--socket", tmp_path / "none", *given, check=False)
        assert done.returncode == 2 and "has a line end" in done.stderr, done


def complete(line, *connection):
    """What the shell completion offers at the end of <line>."""
    line = line.replace("lbctl", str(LBCTL), 1)
    script = f"""
source /usr/share/bash-completion/bash_completion
source {COMPLETION}
COMP_LINE={line!r}; COMP_POINT={len(line)}
COMP_WORDBREAKS=$' \\t\\n"\\'><=;|&(:'
read -ra COMP_WORDS <<<"$COMP_LINE"; [[ $COMP_LINE == *' ' ]] && COMP_WORDS+=('')
COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
_lbctl
printf '%s\\n' "${{COMPREPLY[@]}}"
"""
    done = subprocess.run(["bash", "-c", script], capture_output=True, text=True, timeout=30,
                          check=False)
    assert not done.stderr, done.stderr
    return set(done.stdout.split("\n")) - {""}


def test_the_completion_offers_every_command_and_option(words):
    commands, options = words
    assert complete("lbctl ") == commands
    assert complete("lbctl --") == options
    assert complete("lbctl dr") == {"drain"}
    assert complete("lbctl log ") == {"error", "warn", "info", "debug"}
    assert complete("lbctl flows --carrier ") == {"relay", "sockmap", "graft", "nat"}


def test_the_completion_offers_the_names_of_the_running_daemon(daemon):
    rules = [rule("web", "10.81.0.1:6981", ["10.81.1.2:7981", "localhost:7982"]),
             rule("$(echo ran)", "10.81.0.1:6983", ["10.81.1.2:7981"]),
             rule("my mail", "10.81.0.1:6982", [{"addr": "10.81.1.2:7983", "name": "mx1"}])]
    with daemon({"acceleration": "relay", "rules": rules}) as d:
        at = f"lbctl --instance {d.instance} "
        # A rule, or a backend in all rules.
        assert complete(at + "drain ") == {"web", "my mail", "10.81.1.2:7981", "localhost:7982",
                                           "10.81.1.2:7983", "mx1"}
        assert complete(at + "kill --backend m") == {"mx1"}
        assert complete(at + "drain w") == {"web"}
        assert complete(at + "drain web ") == {"10.81.1.2:7981", "localhost:7982"}
        assert complete(at + "backends --rule ") == {"web", "my mail"}
    assert complete(at + "drain ") == set()


def test_install_includes_manual_pages_and_completion(tmp_path):
    # Keep the build folder's original name: under another name make would rebuild everything.
    run("make", "-C", ROOT, "-s", f"O={os.path.relpath(LBCTL.parent, ROOT)}", f"SAN={int(SAN)}",
        f"DESTDIR={tmp_path}", "PREFIX=/usr", "--old-file=all", "install", seconds=300)
    for path in ("bin/lbctl", "bin/layer4-lb", "share/man/man1/lbctl.1",
                 "share/bash-completion/completions/lbctl"):
        assert (tmp_path / "usr" / path).is_file(), path


def test_lbctl_names_the_instances_that_run(net, daemon):
    with daemon({"rules": [rule("r", "10.81.0.1:7777", ["10.81.1.2:8777"])]}) as d:
        done = run(LBCTL, "--instance", "nobody", "status", check=False)
        assert done.returncode == 3, done
        assert f"{d.instance} runs: lbctl --instance {d.instance}\n" in done.stderr, done
