# SPDX-License-Identifier: MIT
#
# `make bench` writes its report to $(O)/bench/. Needs root and a quiet machine.
#
#   make bench BENCH_ROUNDS=1 BENCH_SECONDS=2          a quick look
#   make bench BENCH_ARGS='--only relay,haproxy30 --workloads keepalive'
#
# `make bench-turns` is the first part of `make bench` alone: the close comparisons, with and
# without a firewall.
#
# `make bench-shapes`, `make bench-threads` and `make bench-costs` are its last parts alone: many
# shapes of deployment, the CPU time of the daemon's threads, and the programs in tests/bench/.
#
# `make bench-tls` compares TLS termination with HAProxy in the same way. `make bench-clients`
# measures what clients notice at fixed rates, during reloads and when backends fail.
#
# `make bench-docs` measures a selection of all these, and writes it into docs/benchmarks.md and the
# README.

BENCH_ROUNDS  ?= 5
BENCH_SECONDS ?= 5
BENCH_ARGS    ?=
BENCH_OPTIONS = --program $(O)/layer4-lb --out $(O)/bench --rounds $(BENCH_ROUNDS) \
	--seconds $(BENCH_SECONDS) $(BENCH_PART) $(BENCH_ARGS)

.PHONY: bench
bench: ## compare the speed with HAProxy, nginx and no load balancer (BENCH_ROUNDS, BENCH_SECONDS)
	@scripts/install-deps --bench
	+@$(MAKE) --no-print-directory O=$(O) all $(O)/tests/e2e/few_ports $(O)/tests/e2e/dns_load
	$(Q)LB_BUILD=$(O) $(PYTHON) -B scripts/benchmarks/bench.py $(BENCH_OPTIONS)
	+@$(if $(BENCH_PART)$(BENCH_ARGS),:,for part in shapes threads costs; do \
		$(MAKE) --no-print-directory O=$(O) bench-$$part || exit; done)

SHAPES_TOOLS = $(addprefix $(O)/tests/e2e/,shape_load tunnel dns_load)

.PHONY: bench-shapes
bench-shapes: ## compare with HAProxy in many shapes of deployment (BENCH_ARGS=--help)
	@scripts/install-deps --bench
	+@$(MAKE) --no-print-directory O=$(O) all $(SHAPES_TOOLS)
	$(Q)LB_BUILD=$(O) $(PYTHON) -B scripts/benchmarks/bench_shapes.py $(BENCH_OPTIONS)

.PHONY: bench-threads
bench-threads: ## measure the CPU time of the daemon's threads for each flow (BENCH_ARGS=--help)
	@scripts/install-deps --bench
	+@$(MAKE) --no-print-directory O=$(O) all $(O)/tests/e2e/mirror_load
	$(Q)LB_BUILD=$(O) $(PYTHON) -B scripts/benchmarks/bench_threads.py $(BENCH_OPTIONS)

.PHONY: bench-costs
bench-costs: ## print the nanoseconds that a packet takes in each BPF program, and other costs
	@scripts/install-deps libcmocka-dev
	+@$(MAKE) --no-print-directory O=$(O) $(COST_BIN)
	$(Q)set -e; for program in $(COST_BIN); do $$program; done

.PHONY: bench-turns
bench-turns: BENCH_PART = --turns
bench-turns: bench ## the first part of bench alone: close comparisons, behind a firewall too

.PHONY: bench-tls
bench-tls: ## compare TLS termination with HAProxy (BENCH_ROUNDS, BENCH_SECONDS)
	@scripts/install-deps --bench
	+@$(MAKE) --no-print-directory O=$(O) all $(O)/tests/e2e/tls_load
	$(Q)LB_BUILD=$(O) $(PYTHON) -B scripts/benchmarks/bench_tls.py $(BENCH_OPTIONS)

.PHONY: bench-clients
bench-clients: ## measure fixed rates, reloads and failing backends (BENCH_ROUNDS, BENCH_SECONDS)
	@scripts/install-deps --bench
	+@$(MAKE) --no-print-directory O=$(O) all $(O)/tests/e2e/paced_load
	$(Q)LB_BUILD=$(O) $(PYTHON) -B scripts/benchmarks/bench_clients.py $(BENCH_OPTIONS)

.PHONY: bench-range
bench-range: ## compare new connections to 50,000 ports with those to one (BENCH_ROUNDS)
	@scripts/install-deps --bench
	+@$(MAKE) --no-print-directory O=$(O) all $(O)/tests/e2e/few_ports $(O)/tests/e2e/any_port
	$(Q)LB_BUILD=$(O) $(PYTHON) -B scripts/benchmarks/bench_range.py $(BENCH_OPTIONS)

.PHONY: bench-heir
bench-heir: ## compare new connections with and without passing and an heir (BENCH_ROUNDS)
	@scripts/install-deps --bench
	+@$(MAKE) --no-print-directory O=$(O) all $(SHAPES_TOOLS)
	$(Q)LB_BUILD=$(O) $(PYTHON) -B scripts/benchmarks/bench_heir.py --rounds $(BENCH_ROUNDS) \
		$(BENCH_ARGS)

.PHONY: bench-kube
bench-kube: ## measure lb-kube with 1,000 Services, and compare with kube-proxy (BENCH_ARGS=--help)
	@scripts/install-deps --test etcd-server
	@scripts/testing/install-extras kubernetes
	+@$(MAKE) --no-print-directory O=$(O) all $(O)/tests/e2e/shape_load
	$(Q)LB_BUILD=$(O) $(PYTHON) -B scripts/benchmarks/bench_kube.py --rounds $(BENCH_ROUNDS) \
		--seconds $(BENCH_SECONDS) $(BENCH_ARGS)

.PHONY: bench-docs
bench-docs: ## measure the figures of docs/benchmarks.md and the README, and write them there
	@scripts/install-deps --bench
	+@$(MAKE) --no-print-directory O=$(O) all $(O)/tests/e2e/tls_load $(SHAPES_TOOLS) \
		$(O)/tests/e2e/mirror_load
	$(Q)LB_BUILD=$(O) $(PYTHON) -B scripts/benchmarks/bench_docs.py $(BENCH_OPTIONS)

# The generator is optimised in every build, because a sender has to be fast.
PACKETS_DIR := tests/bpf/packets
PACKETS     := $(O)/packets/packets

$(O)/packets/packets.skel.h: $(PACKETS_DIR)/packets.bpf.c $(PACKETS_DIR)/wire.h $(STAMP) | toolchain
	$(call msg,BPF,$@)
	$(call clear,$@)
	$(Q)$(CLANG) $(BPF_CFLAGS) -c $< -o $(@D)/packets.bpf.o
	$(Q)$(BPFTOOL) gen skeleton $(@D)/packets.bpf.o name packets > $@

$(PACKETS): $(filter-out %.bpf.c,$(wildcard $(PACKETS_DIR)/*.[ch])) $(O)/packets/packets.skel.h
	$(call msg,LINK,$@)
	$(Q)$(CC) $(LB_CPPFLAGS) -I$(@D) $(WARN) -std=gnu11 -O2 -g -o $@ $(filter %.c,$^) \
		$(shell $(PKG_CONFIG) --libs libbpf)
tests: $(PACKETS)

.PHONY: bench-packets
bench-packets: ## compare the CPU time per packet of routing, nft, TC and XDP (BENCH_ARGS=--help)
	@scripts/install-deps --test-all
	+@$(MAKE) --no-print-directory O=$(O) all $(PACKETS)
	$(Q)$(PYTHON) -B scripts/benchmarks/bench_packets.py --program $(O)/layer4-lb \
		--out $(O)/bench $(BENCH_ARGS)
