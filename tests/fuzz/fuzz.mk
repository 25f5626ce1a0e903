# SPDX-License-Identifier: MIT
#
# `make fuzz`: every tests/fuzz/NAME.c is a target over untrusted input and NAME.seeds/ holds inputs
# to start from; below, a line each says which sources it is linked with and which words it knows.
# Each target runs for FUZZ_SECONDS under AddressSanitizer and UBSan; an input that breaks it stays
# in $(O)/fuzz/NAME.found/ and fails the run.
#
#   make fuzz FUZZ_SECONDS=600 FUZZ_TARGETS=config
#   make fuzz FUZZ_SEED=1                            a repeatable run, as in CI

FUZZ_SECONDS ?= 60
FUZZ_TARGETS ?= $(patsubst tests/fuzz/%.c,%,$(wildcard tests/fuzz/*.c))
FUZZ_CFLAGS  := -std=gnu11 -g -O1 -fno-omit-frame-pointer -fsanitize=fuzzer,address,undefined \
	-fno-sanitize-recover=undefined $(WARN)

FUZZ_DICT_config := $(O)/fuzz/config.dict
FUZZ_OBJ_config  := $(patsubst %.c,$(O)/fuzz/%.o,$(wildcard userspace/config/*.c) \
	$(addprefix userspace/base/,addr.c blank.c hash.c json.c log.c log_queue.c \
		regular_file.c stream.c words.c))
$(O)/fuzz/config: $(FUZZ_OBJ_config)

FUZZ_OBJ_answer := $(patsubst %.c,$(O)/fuzz/%.o,$(wildcard userspace/backend/check/*.c))
$(O)/fuzz/answer: $(FUZZ_OBJ_answer)

FUZZ_OBJ_proxy_protocol := $(O)/fuzz/userspace/session/proxy_protocol.o $(O)/fuzz/userspace/base/addr.o
$(O)/fuzz/proxy_protocol: $(FUZZ_OBJ_proxy_protocol)

FUZZ_OBJ_client_hello := $(O)/fuzz/userspace/tls/client_hello.o
$(O)/fuzz/client_hello: $(FUZZ_OBJ_client_hello)

FUZZ_OBJ_pem := $(patsubst %,$(O)/fuzz/userspace/%.o,tls/pem base/blank)
$(O)/fuzz/pem: $(FUZZ_OBJ_pem)

FUZZ_OBJ_handover := $(patsubst %,$(O)/fuzz/userspace/%.o,session/handover_wire base/addr)
$(O)/fuzz/handover: $(FUZZ_OBJ_handover)

FUZZ_DICT_admin_request := $(O)/fuzz/admin_request.dict
FUZZ_OBJ_admin_request := $(patsubst %,$(O)/fuzz/userspace/%.o,admin/request config/prefix \
	config/units base/addr base/json base/log base/log_queue base/stream base/words)
$(O)/fuzz/admin_request: $(FUZZ_OBJ_admin_request)

FUZZ_OBJ_cluster_wire := $(patsubst %.c,$(O)/fuzz/%.o,$(wildcard userspace/cluster/member*.c) \
	userspace/cluster/wire.c userspace/base/addr.c userspace/base/hash.c)
$(O)/fuzz/cluster_wire: $(FUZZ_OBJ_cluster_wire)

FUZZ_OBJ_cluster_cipher := $(patsubst %,$(O)/fuzz/userspace/%.o,cluster/cipher cluster/cipher_keys \
	base/blank base/hash)
$(O)/fuzz/cluster_cipher: $(FUZZ_OBJ_cluster_cipher)

FUZZ_OBJ_cluster_share := $(patsubst %.c,$(O)/fuzz/%.o,$(wildcard userspace/cluster/share*.c) \
	userspace/base/hash.c)
$(O)/fuzz/cluster_share: $(FUZZ_OBJ_cluster_share)

FUZZ_BIN := $(FUZZ_TARGETS:%=$(O)/fuzz/%)
FUZZ_OBJ := $(sort $(FUZZ_TARGETS:%=$(O)/fuzz/tests/fuzz/%.o) $(foreach t,$(FUZZ_TARGETS),$(FUZZ_OBJ_$t)))

$(FUZZ_OBJ): $(O)/fuzz/%.o: %.c $(STAMP)
	$(call msg,CC,$@)
	$(call clear,$@)
	$(Q)$(CLANG) $(LB_CPPFLAGS) $(FUZZ_CFLAGS) -MMD -MP -c $< -o $@

$(FUZZ_BIN): $(O)/fuzz/%: $(O)/fuzz/tests/fuzz/%.o
	$(call msg,FUZZ,$@)
	$(Q)$(CLANG) $(FUZZ_CFLAGS) -o $@ $^ $(LDLIBS)

# Keys and words of the schema save the fuzzer from spelling them letter by letter.
$(O)/fuzz/config.dict: userspace/config/schema.c
	@mkdir -p $(@D)
	$(Q)grep -o '{"[a-z0-9_.]*"' $< | sort -u | sed 's/^{//' > $@

$(O)/fuzz/admin_request.dict: userspace/admin/commands.def
	@mkdir -p $(@D)
	$(Q)sed -nE 's/^LB_[A-Z]+\([A-Z_]+, "?([a-z_]+)"?,.*/"\1"/p' $< | sort -u > $@

.PHONY: fuzz
fuzz: $(FUZZ_TARGETS:%=fuzz-%) ## fuzz each parser of untrusted input for FUZZ_SECONDS

# With FUZZ_SEED a run is repeatable. It ends after a number of inputs instead of a time, and begins
# with an empty corpus. Addresses are not randomised, because the fuzzer learns from comparisons of
# pointers too. Two targets still vary a little: handover reads the clock, and cluster_cipher draws
# random sessions.
FUZZ_RUNS ?= 100000
ifdef FUZZ_SEED
fuzz_corpus = $(O)/fuzz/$*.seeded
fuzz_start  = rm -rf $(fuzz_corpus)/* && setarch -R
fuzz_bounds = -seed=$(FUZZ_SEED) -runs=$(FUZZ_RUNS) -reload=0
else
fuzz_corpus = $(O)/fuzz/$*.corpus
fuzz_bounds = -max_total_time=$(FUZZ_SECONDS)
endif

# The corpus grows in the output folder; the seeds stay as they are.
.PHONY: $(FUZZ_TARGETS:%=fuzz-%)
$(FUZZ_TARGETS:%=fuzz-%): fuzz-%: $(O)/fuzz/%
	@mkdir -p $(fuzz_corpus) $(O)/fuzz/$*.found
	$(Q)$(fuzz_start) $(O)/fuzz/$* $(fuzz_bounds) -timeout=10 -rss_limit_mb=2048 -max_len=8192 \
		-print_final_stats=1 -artifact_prefix=$(O)/fuzz/$*.found/ \
		$(FUZZ_DICT_$*:%=-dict=%) $(fuzz_corpus) tests/fuzz/$*.seeds

$(foreach t,$(FUZZ_TARGETS),$(eval fuzz-$t: $(FUZZ_DICT_$t)))
-include $(FUZZ_OBJ:.o=.d)
