# SPDX-License-Identifier: MIT
#
# `make vmtest` tests the build under the kernels of Debian 12 (6.1 and 6.12). It needs root.
# Without a usable /dev/kvm, qemu emulates the processor, which takes long.

VMTEST_ARGS ?=
VMTEST_FIELD = $(if $(filter --short --ktls --xdp,$(VMTEST_ARGS)),,field)

.PHONY: vmtest vmtest-ktls
vmtest: ## run unit, BPF and some end-to-end tests on other kernels under qemu (VMTEST_ARGS=--help)
	@scripts/install-deps --test-all --vm $(VMTEST_FIELD:%=--%)
	+@$(MAKE) --no-print-directory O=$(O) all tests $(VMTEST_FIELD:%=%-tools)
	@LB_BUILD=$(O) $(PYTHON) -B vmtest/run.py $(VMTEST_ARGS)
vmtest-ktls: ## run end-to-end tests of TLS on other kernels that have kTLS, under qemu
	@$(MAKE) --no-print-directory vmtest VMTEST_ARGS='--ktls $(VMTEST_ARGS)'

# Debian's packages for arm64 are both the cross compiler's libraries and the guest's system.
# No package is set up, so the recipe adds the two files of that step which tests need.
ARM64_ROOT := $(abspath $(O))/vmtest/arm64
ARM64_PACKAGES = $(shell grep -o '[a-z0-9-]*-dev' debian/control) libcmocka-dev linux-image-arm64 \
	base-files base-passwd bash bpftool busybox-static coreutils dash ethtool grep hostname \
	iproute2 kmod libc-bin libcap2-bin mawk mount netbase nftables openssl procps \
	python3-cryptography python3-jsonschema python3-pytest-xdist python3-yaml sed util-linux

.PHONY: vmtest-arm64
vmtest-arm64: ## cross-compile for arm64, and run unit, BPF and a few end-to-end tests under qemu
	@scripts/install-deps --arm64
	@scripts/packaging/debian-root $(ARM64_ROOT) arm64 $(ARM64_PACKAGES)
	@ln -sf mawk $(ARM64_ROOT)/usr/bin/awk
	@cp $(ARM64_ROOT)/usr/share/base-passwd/passwd.master $(ARM64_ROOT)/etc/passwd
	+@$(MAKE) --no-print-directory O=$(O)/arm64 CC='aarch64-linux-gnu-gcc --sysroot=$(ARM64_ROOT)' \
		LDFLAGS='-L=/usr/lib/aarch64-linux-gnu' all tests
	@LB_BUILD=$(O)/arm64 $(PYTHON) -B vmtest/run.py --arm64 $(ARM64_ROOT) $(VMTEST_ARGS)
