# SPDX-License-Identifier: MIT
#
# `make fuzz`: every tests/fuzz/NAME.c is a target over untrusted input and NAME.seeds/ holds inputs
# to start from. A target is found without being registered, and so are the sources that it needs.
# Each target runs for FUZZ_SECONDS under AddressSanitizer and UBSan; an input that breaks it stays
# in $(O)/fuzz/NAME.found/ and fails the run.
#
#   make fuzz FUZZ_SECONDS=600 FUZZ_TARGETS=config
#   make fuzz FUZZ_SEED=1                            a repeatable run, as in CI

FUZZ_SECONDS ?= 60
FUZZ_TARGETS ?= $(patsubst tests/fuzz/%.c,%,$(wildcard tests/fuzz/*.c))
FUZZ_CFLAGS  := -std=gnu11 -g1 -O1 -fno-omit-frame-pointer -fsanitize=fuzzer,address,undefined \
	-fno-sanitize-recover=undefined -DLB_FUZZING $(WARN)

FUZZ_DICT_config        := $(O)/fuzz/config.dict
FUZZ_DICT_admin_request := $(O)/fuzz/admin_request.dict
FUZZ_DICT_import        := $(O)/fuzz/import.dict

FUZZ_BIN := $(FUZZ_TARGETS:%=$(O)/fuzz/%)
# The parts of a tool are in no archive.
IMPORT_SRC := $(call tool_sources,lb-import)
FUZZ_PARTS := $(LIB_OBJ) $(IMPORT_SRC:%.c=$(O)/%.o)
FUZZ_OBJ   := $(FUZZ_TARGETS:%=$(O)/fuzz/tests/fuzz/%.o) $(FUZZ_PARTS:$(O)/%=$(O)/fuzz/%)

$(FUZZ_OBJ): $(O)/fuzz/%.o: %.c $(STAMP)
	$(call msg,CC,$@)
	$(call clear,$@)
	$(Q)$(CLANG) $(LB_CPPFLAGS) $(FUZZ_CFLAGS) -MMD -MP -c $< -o $@

# Only the sources that a target needs are instrumented. The linker names them: it links the target
# against the ordinary objects on trial, and NAME.mk gets the instrumented twin of each one that it
# takes. The archive is thin, because only then its members keep their folders.
$(O)/fuzz/ordinary.a: $(FUZZ_PARTS) $(O)/.members
	@mkdir -p $(@D)
	$(Q)rm -f $@ && $(AR) rcsT $@ $(FUZZ_PARTS)

$(FUZZ_BIN:=.mk): $(O)/fuzz/%.mk: $(O)/fuzz/tests/fuzz/%.o $(O)/fuzz/ordinary.a
	$(call msg,NEEDS,$@)
	$(Q)$(LD) -r --trace --trace -o /dev/null $^ > $@
	$(Q)sed -i -n 's|.*/\(userspace/.*\.o\).*|$(O)/fuzz/$*: $(O)/fuzz/\1|p' $@

ifneq ($(filter fuzz fuzz-% $(O)/fuzz/%,$(MAKECMDGOALS)),)
include $(FUZZ_BIN:=.mk)
endif

$(FUZZ_BIN): $(O)/fuzz/%: $(O)/fuzz/tests/fuzz/%.o
	$(call msg,FUZZ,$@)
	$(Q)$(CLANG) $(FUZZ_CFLAGS) -o $@ $^ $(LDLIBS)

# Keys and words of the schema save the fuzzer from spelling them letter by letter.
$(O)/fuzz/config.dict: $(addprefix userspace/config/schema/,root.c rule.c words.h)
	@mkdir -p $(@D)
	$(Q)grep -ho '{"[a-z0-9_.]*"' $^ | sort -u | sed 's/^{//' > $@

$(O)/fuzz/admin_request.dict: userspace/admin/commands.def
	@mkdir -p $(@D)
	$(Q)sed -nE 's/^LB_[A-Z]+\([A-Z_]+, "?([a-z_]+)"?,.*/"\1"/p' $< | sort -u > $@

$(O)/fuzz/import.dict: $(IMPORT_SRC)
	@mkdir -p $(@D)
	$(Q)grep -ho '["|][a-zA-Z][-a-zA-Z0-9_. ]*' $^ | sed 's/^./"/; s/$$/"/' | awk 'length < 34' | \
		sort -u > $@

.PHONY: fuzz
fuzz: $(FUZZ_TARGETS:%=fuzz-%) ## fuzz each parser of untrusted input for FUZZ_SECONDS

# With FUZZ_SEED a run is repeatable. It ends after a number of inputs instead of a time, and begins
# with an empty corpus. Addresses are not randomised, because the fuzzer learns from comparisons of
# pointers too. Two targets still vary a little: handover reads the clock, and cluster_cipher draws
# random sessions. The run may wait long for a processor, so its time limit only catches a hang.
FUZZ_RUNS ?= 30000
# Slow targets get fewer inputs.
fuzz-config fuzz-client_hello fuzz-cluster_share fuzz-conversations: FUZZ_RUNS = 6000
fuzz-answer: FUZZ_RUNS = 3000
fuzz-import: FUZZ_RUNS = 1000
ifdef FUZZ_SEED
fuzz_corpus = $(O)/fuzz/$*.seeded
fuzz_start  = rm -rf $(fuzz_corpus)/* && setarch -R
fuzz_bounds = -seed=$(FUZZ_SEED) -runs=$(FUZZ_RUNS) -reload=0 -timeout=300
else
fuzz_corpus = $(O)/fuzz/$*.corpus
fuzz_bounds = -max_total_time=$(FUZZ_SECONDS) -timeout=10
endif

# The corpus grows in the output folder; the seeds stay as they are.
.PHONY: $(FUZZ_TARGETS:%=fuzz-%)
$(FUZZ_TARGETS:%=fuzz-%): fuzz-%: $(O)/fuzz/%
	@mkdir -p $(fuzz_corpus) $(O)/fuzz/$*.found
	$(Q)$(fuzz_start) $(O)/fuzz/$* $(fuzz_bounds) -rss_limit_mb=2048 -max_len=8192 \
		-print_final_stats=1 -artifact_prefix=$(O)/fuzz/$*.found/ \
		$(FUZZ_DICT_$*:%=-dict=%) $(fuzz_corpus) tests/fuzz/$*.seeds

$(foreach t,$(FUZZ_TARGETS),$(eval fuzz-$t: $(FUZZ_DICT_$t)))
-include $(FUZZ_OBJ:.o=.d)
