# SPDX-License-Identifier: MIT
"""
A file of HAProxy or nginx and its import run side by side through the same story: servers refuse,
restart, die silently, fail their checks and return, and a burst of clients comes.

    plan       what the story needs to know about a file
    haproxy    composes a file and its plan from a seed; so does nginx
    dialogues  how servers answer each kind of check
    wire       one connection, with TLS on demand
    servers    the servers, and what can happen to them
    side       one program in its own namespaces, its clients, and what they got
    acts       the story
    judge      compares the two sides
    runner     runs many files side by side, and reports

In tests/e2e, `python3 -m lbtest.story 7 20-29` runs these seeds; `--help` has the options.
"""
