/* SPDX-License-Identifier: MIT */
/*
 * See metrics_text.h. A page may have a million lines, so this file uses no printf(3) where many
 * lines pass, and the functions of stdio that do not lock: only one thread writes a page.
 */
#include "admin/metrics_text.h"

#include <stdarg.h>
#include <string.h>

#include "base/decimal.h"

static const struct {
	const char *type, *name, *labels, *help;
} metrics[] = {
#define LB_METRIC(symbol, type, name, labels, help) {#type, #name, labels, help},
#include "admin/metrics.def"
#undef LB_METRIC
};

static void metrics_text_put(FILE *out, const char *text, size_t len)
{
	(void)fwrite_unlocked(text, 1, len, out);
}

static void metrics_text_put_string(FILE *out, const char *text)
{
	metrics_text_put(out, text, strlen(text));
}

/* Writes the value of a sample, which ends its line. */
static void metrics_text_put_number(FILE *out, uint64_t value)
{
	char digits[LB_DECIMAL_MAX + 1], *end = lb_decimal(digits, value);

	*end++ = '\n';
	metrics_text_put(out, digits, (size_t)(end - digits));
}

void lb_metric_head(FILE *out, enum lb_metric m)
{
	fprintf(out, "# HELP %s %s\n# TYPE %s %s\n", metrics[m].name, metrics[m].help,
		metrics[m].name, metrics[m].type);
}

static void metrics_text_put_label(FILE *out, const char *name, size_t len, const char *value)
{
	metrics_text_put(out, name, len);
	metrics_text_put(out, "=\"", 2);
	while (*value) {
		size_t plain = strcspn(value, "\"\\\n");

		metrics_text_put(out, value, plain);
		value += plain;
		if (!*value)
			break;
		metrics_text_put(out, *value == '"' ? "\\\"" : *value == '\\' ? "\\\\" : "\\n", 2);
		value++;
	}
	metrics_text_put(out, "\"", 1);
}

/*
 * Writes the name of a sample and its labels. <le>: upper bound of a histogram's bucket; NULL: no
 * bucket.
 */
static void metrics_text_put_name(FILE *out, enum lb_metric m, const char *suffix, const char *le,
				  va_list values)
{
	const char *at = metrics[m].labels;
	char before = '{';

	metrics_text_put_string(out, metrics[m].name);
	metrics_text_put_string(out, suffix);
	while (*at) {
		size_t len = strcspn(at, ",");

		metrics_text_put(out, &before, 1);
		metrics_text_put_label(out, at, len, va_arg(values, const char *));
		at += at[len] ? len + 1 : len;
		before = ',';
	}
	if (le) {
		metrics_text_put(out, &before, 1);
		metrics_text_put_label(out, "le", 2, le);
		before = ',';
	}
	metrics_text_put_string(out, before == '{' ? " " : "} ");
}

void lb_metric_sample(FILE *out, enum lb_metric m, uint64_t value, ...)
{
	va_list values;

	va_start(values, value);
	metrics_text_put_name(out, m, "", NULL, values);
	va_end(values);
	metrics_text_put_number(out, value);
}

void lb_metric_sample_real(FILE *out, enum lb_metric m, double value, ...)
{
	va_list values;

	va_start(values, value);
	metrics_text_put_name(out, m, "", NULL, values);
	va_end(values);
	fprintf(out, "%.6f\n", value);
}

/* Writes the samples _sum and _count of a histogram. */
static void text_put_totals(FILE *out, enum lb_metric m, double sum, uint64_t count, va_list values)
{
	va_list again;

	va_copy(again, values);
	metrics_text_put_name(out, m, "_sum", NULL, again);
	va_end(again);
	fprintf(out, "%.6f\n", sum);
	metrics_text_put_name(out, m, "_count", NULL, values);
	metrics_text_put_number(out, count);
}

void lb_metric_histogram(FILE *out, enum lb_metric m, const struct lb_metric_buckets *buckets,
			 const uint64_t *counts, uint64_t sum, ...)
{
	uint64_t below = 0;
	va_list values, again;
	char le[32];

	va_start(values, sum);
	for (size_t i = 0; i <= buckets->count; i++) {
		if (i < buckets->count)
			(void)snprintf(le, sizeof(le), "%g",
				       (double)buckets->bounds[i] / buckets->per_second);
		below += counts[i];
		va_copy(again, values);
		metrics_text_put_name(out, m, "_bucket", i < buckets->count ? le : "+Inf", again);
		va_end(again);
		metrics_text_put_number(out, below);
	}
	text_put_totals(out, m, (double)sum / buckets->per_second, below, values);
	va_end(values);
}

void lb_metric_totals(FILE *out, enum lb_metric m, const struct lb_metric_buckets *buckets,
		      const uint64_t *counts, uint64_t sum, ...)
{
	uint64_t count = 0;
	va_list values;

	for (size_t i = 0; i <= buckets->count; i++)
		count += counts[i];
	va_start(values, sum);
	text_put_totals(out, m, (double)sum / buckets->per_second, count, values);
	va_end(values);
}
