# SPDX-License-Identifier: MIT
"""
Attaches and detaches a program of xdp-filter through libxdp, as other software would. The exit code
is an errno. PINS is a folder for the program and its maps.

    xdp_filter.py attach IFINDEX PINS PROGRAM PRIORITY
    xdp_filter.py detach IFINDEX PINS
"""
import ctypes
import sys

NATIVE = 1


class OpenOptions(ctypes.Structure):
    """The beginning of struct bpf_object_open_opts."""
    _fields_ = [("sz", ctypes.c_size_t), ("object_name", ctypes.c_char_p),
                ("relaxed_maps", ctypes.c_bool), ("pin_root_path", ctypes.c_char_p)]


def main(words):
    verb, ifindex, pins = words[:3]
    libxdp, pin = ctypes.CDLL("libxdp.so.1"), f"{pins}/program".encode()
    libxdp.xdp_program__find_file.restype = libxdp.xdp_program__from_pin.restype = ctypes.c_void_p
    if verb == "detach":
        program = ctypes.c_void_p(libxdp.xdp_program__from_pin(pin))
        return libxdp.xdp_program__detach(program, int(ifindex), NATIVE, 0)
    name, priority = words[3:]
    options = OpenOptions(sz=ctypes.sizeof(OpenOptions), pin_root_path=pins.encode())
    program = ctypes.c_void_p(
        libxdp.xdp_program__find_file(f"{name}.o".encode(), None, ctypes.byref(options)))
    return (libxdp.libxdp_get_error(program) or
            libxdp.xdp_program__set_run_prio(program, int(priority)) or
            libxdp.xdp_program__attach(program, int(ifindex), NATIVE, 0) or
            libxdp.bpf_obj_pin(libxdp.xdp_program__fd(program), pin))


if __name__ == "__main__":
    sys.exit(-main(sys.argv[1:]))
