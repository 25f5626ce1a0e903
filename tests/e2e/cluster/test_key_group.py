# SPDX-License-Identifier: MIT
"""Root may let the daemon's own group read the keys of the cluster."""
import os

from lbtest.reloading import config, one
from lbtest.shipped import AS_USER, USER, let_in


def test_only_the_primary_group_may_read_a_key_file_of_root(folder, daemon):
    def give(user, group, mode):
        os.chown(key, user, group)
        key.chmod(mode)
    key, other = folder / "cluster.key", 4242
    key.write_text("11" * 32)
    give(0, USER, 0o440)
    d = daemon(config(one(acceleration="relay"),
                      cluster={"bind_addr": "10.81.0.1:7946", "key_file": str(key)}),
               wrap=[word.replace("--clear-groups", f"--groups={other}") for word in AS_USER])
    let_in(d, folder)
    with d:
        for count, rights in enumerate([(0, USER, 0o640), (0, USER, 0o660), (0, USER, 0o444),
                                        (0, other, 0o440), (USER, USER, 0o440)]):
            give(*rights)
            d.ctl("reload")
            assert d.count_log("lets others at the keys.*the old keys stay") == count, rights
