# SPDX-License-Identifier: MIT
#
# The benchmarks; docs/benchmarks.md explains them. They write their reports to $(O)/bench/.
#
#   make bench BENCH_ROUNDS=1 BENCH_SECONDS=2          a quick look
#   make bench BENCH_ARGS='--only relay,auto --workloads keepalive'

BENCH_ROUNDS  ?= 5
BENCH_SECONDS ?= 5
BENCH_ARGS    ?=
BENCH_OPTIONS = --program $(O)/layer4-lb --out $(O)/bench --rounds $(BENCH_ROUNDS) \
	--seconds $(BENCH_SECONDS) $(BENCH_PART) $(BENCH_ARGS)
BENCH_LOAD    := $(O)/bench-load

# Optimised in every build. It needs only a C compiler and OpenSSL, as a helper machine has no more.
$(BENCH_LOAD): $(wildcard tests/bench/load/*.[ch])
	$(call msg,LINK,$@)
	$(call clear,$@)
	$(Q)$(CC) -D_GNU_SOURCE $(WARN) -std=gnu11 -O2 -g -o $@ $(filter %.c,$^) -lssl -lcrypto -lm
tests: $(BENCH_LOAD)

.PHONY: bench
bench: ## compare CPU time and latency with HAProxy and nginx, on this machine (BENCH_ARGS=--help)
	@scripts/install-deps --bench
	+@$(MAKE) --no-print-directory O=$(O) $(PROGRAM) $(BENCH_LOAD)
	$(Q)LB_BUILD=$(O) $(PYTHON) -B scripts/benchmarks/bench.py $(BENCH_OPTIONS)

.PHONY: bench-docs bench-turns bench-tls bench-shapes bench-clients bench-threads
bench-docs:    BENCH_PART = --publish
bench-tls:     BENCH_PART = --workloads tls,tls-connections,tls-keepalive,tls-download
bench-shapes:  BENCH_PART = --workloads sni,sni-connections,proxy,proxy-connections,udp-8000
bench-clients: BENCH_PART = --workloads web-700,connections,keepalive --only auto,relay
bench-threads: BENCH_PART = --workloads web-700,connections,udp-8000
bench-docs: bench ## the same, and write the figures into the README and docs/benchmarks.md
bench-turns: bench ## the same as bench
bench-tls: bench ## bench for terminated TLS: web traffic, handshakes, requests and downloads
bench-shapes: bench ## bench for routing by SNI, incoming PROXY headers and UDP
bench-clients: bench ## bench for the latency and failures at fixed rates, also on relay
bench-threads: bench ## bench for the workloads that give the daemon's threads most flows

# These two run on machines that do other work, so they install nothing.
.PHONY: bench-balancer bench-helper
bench-balancer: $(PROGRAM) ## compare with your HAProxy over real network cards (BENCH_ARGS=--help)
	$(Q)$(PYTHON) -B scripts/benchmarks/bench_balancer.py $(BENCH_OPTIONS)
bench-helper: $(BENCH_LOAD) ## be the clients or backends of bench-balancer (BENCH_ARGS=--help)
	$(Q)LB_BUILD=$(O) $(PYTHON) -B scripts/benchmarks/bench_helper.py $(BENCH_ARGS)

.PHONY: bench-costs
bench-costs: ## print the nanoseconds that a packet takes in each BPF program, and other costs
	@scripts/install-deps libcmocka-dev
	+@$(MAKE) --no-print-directory O=$(O) $(COST_BIN)
	$(Q)set -e; for program in $(COST_BIN); do $$program; done

.PHONY: bench-range
bench-range: ## compare new connections to 50,000 ports with those to one (BENCH_ROUNDS)
	@scripts/install-deps --bench
	+@$(MAKE) --no-print-directory O=$(O) all $(O)/tests/e2e/few_ports $(O)/tests/e2e/any_port
	$(Q)LB_BUILD=$(O) $(PYTHON) -B scripts/benchmarks/bench_range.py $(BENCH_OPTIONS)

.PHONY: bench-heir
bench-heir: ## compare new connections with and without passing and an heir (BENCH_ROUNDS)
	@scripts/install-deps --bench
	+@$(MAKE) --no-print-directory O=$(O) all $(O)/tests/e2e/shape_load $(O)/tests/e2e/dns_load
	$(Q)LB_BUILD=$(O) $(PYTHON) -B scripts/benchmarks/bench_heir.py --rounds $(BENCH_ROUNDS) \
		$(BENCH_ARGS)

.PHONY: bench-kube
bench-kube: ## measure lb-kube with 1,000 Services, and compare with kube-proxy (BENCH_ARGS=--help)
	@scripts/install-deps --test etcd-server
	@scripts/testing/install-extras kubernetes
	+@$(MAKE) --no-print-directory O=$(O) all $(O)/tests/e2e/shape_load
	$(Q)LB_BUILD=$(O) $(PYTHON) -B scripts/benchmarks/bench_kube.py --rounds $(BENCH_ROUNDS) \
		--seconds $(BENCH_SECONDS) $(BENCH_ARGS)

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
