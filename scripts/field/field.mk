# SPDX-License-Identifier: MIT
#
# `make field` repeats ordinary transfers on ordinary hosts, and keeps its logs in $(O)/field/logs/.

FIELD_ARGS  ?=
FIELD_TOOLS := $(O)/field/cable $(O)/field/https

$(O)/field/https: FIELD_LIBS := -lcurl
$(FIELD_TOOLS): $(O)/field/%: scripts/field/%.c $(STAMP) | toolchain
	$(call msg,LINK,$@)
	$(call clear,$@)
	$(Q)$(CC) $(LB_CPPFLAGS) $(WARN) -std=gnu11 -O2 -g -o $@ $< $(FIELD_LIBS)

.PHONY: field field-tools
field-tools: $(FIELD_TOOLS)
field: ## repeat transfers of real programs through each path and HAProxy (FIELD_ARGS=--help)
	@scripts/install-deps --field
	+@$(MAKE) --no-print-directory O=$(O) all field-tools
	$(Q)LB_BUILD=$(O) scripts/field/field.py $(FIELD_ARGS)
