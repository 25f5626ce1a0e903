# SPDX-License-Identifier: MIT
#
# `make limits`: prints how exact the limits are. Needs root; takes seven minutes.

LIMITS_ARGS ?=

.PHONY: limits
limits: ## measure how exact rate and bandwidth limits are (LIMITS_ARGS=--help)
	@scripts/install-deps --bench
	+@$(MAKE) --no-print-directory O=$(O) all
	@LB_BUILD=$(O) $(PYTHON) -B scripts/benchmarks/limits.py $(LIMITS_ARGS)
