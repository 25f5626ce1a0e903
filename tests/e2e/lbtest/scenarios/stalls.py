# SPDX-License-Identifier: MIT
"""A reader stalls its own flow only, and only while it does not read."""

# Both peers have small socket buffers, so that most of the stored bytes are in the load balancer.
FAST = {"send": 1 << 30, "hold": 1, "quiet_ms": 1500, "expect": "any", "go": 1, "sndbuf": 65536}
NEVER = {"rx": "never", "expect": "any", "end": "keep", "rcvbuf": 65536}


def test_a_flow_that_stalled_goes_on_when_its_reader_does(lane):
    size = 24 << 20
    options = {"send": size, "recv": size, "patient": 1, "go": 1}
    # The reader pauses after every eighth of the stream, so that the buffers fill each time.
    lane.run({**options, "stall_every": size // 8, "stall_ms": 250}, options,
             count=2).assert_identical()


def test_a_stalled_flow_does_not_hold_up_another(lane_of):
    stalled, other = lane_of("v4n0"), lane_of("v4n1")
    with stalled.open(NEVER, FAST, count=8) as jam:
        jam.wait_holding()
        options = {"send": 4 << 20, "recv": 4 << 20, "patient": 1, "go": 1}
        other.run(options, options, count=8).assert_identical()
        jam.release()
        jam.finish()
