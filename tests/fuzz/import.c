/* SPDX-License-Identifier: MIT */
/*
 * Input: any bytes, as a file of HAProxy, nginx or keepalived. Either lb-import refuses it with a
 * message, or its output loads. The seeds are the files of tests/import/golden/.
 */
#include <stdint.h>

#include "../import/promises.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct imported i = import_bytes((const char *)data, size);

	if (broken_promise(&i)) {
		fprintf(stderr, "broken promise: %s\n%s%s", broken_promise(&i), i.remarks, i.yaml);
		abort();
	}
	imported_fini(&i);
	return 0;
}
