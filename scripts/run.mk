# SPDX-License-Identifier: MIT
#
# `make run`: see scripts/run. RUN_ARGS are its options: make run RUN_ARGS=--once

RUN_ARGS ?=

.PHONY: run
run: ## install missing packages, build, demonstrate the load balancer with lb.yaml
	@scripts/install-deps
	+@$(MAKE) --no-print-directory $(if $(filter 1,$(SAN)),SAN=1) O=$(O) all
	@LB_BUILD=$(O) scripts/run $(RUN_ARGS)
