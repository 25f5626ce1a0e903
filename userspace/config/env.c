/* SPDX-License-Identifier: MIT */
/* See config/env.h. */
#include "config/env.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/cleanup.h"

#define DIGITS    "0123456789"
#define WORD      "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz_" DIGITS
#define NAME_MOST 255u
/* Longest result. No key takes nearly as much. */
#define RESULT_MOST 65536u

/* The expansion of a scalar's text, or of its bytes. */
struct expansion {
	const struct lb_config_env *env;
	const struct lb_yaml_node *node;
	const char *at, *end; /* what is left to read */
	FILE *out;
	char empty[NAME_MOST + 1]; /* the first variable that was empty and has no default */
};

#define tell(x, level, ...)                                                                       \
	lb_config_notices_add((x)->env->notices, level, (x)->env->lines_before + (x)->node->line, \
			      (x)->node->column, "!env", __VA_ARGS__)
/* Reports a mistake and evaluates to -EINVAL. */
#define refuse(x, ...) (tell(x, LB_CONFIG_ERROR, __VA_ARGS__), -EINVAL)

static bool env_is_utf8(const char *text)
{
	static const uint32_t least[] = {0, 0x80, 0x800, 0x10000};

	for (const unsigned char *p = (const unsigned char *)text; *p;) {
		unsigned int more = *p < 0x80 ? 0 : *p < 0xe0 ? 1 : *p < 0xf0 ? 2 : 3;
		uint32_t c = more ? *p & (0x3fu >> more) : *p;

		if ((*p & 0xc0) == 0x80 || *p > 0xf4)
			return false;
		p++;
		for (unsigned int i = 0; i < more; i++) {
			if ((*p & 0xc0) != 0x80)
				return false;
			c = c << 6 | (*p++ & 0x3f);
		}
		if (c < least[more] || c > 0x10ffff || (c >= 0xd800 && c < 0xe000))
			return false;
	}
	return true;
}

static bool env_skip(struct expansion *x, const char *text)
{
	if ((size_t)(x->end - x->at) < strlen(text) || memcmp(x->at, text, strlen(text)) != 0)
		return false;
	x->at += strlen(text);
	return true;
}

/* Reads the name of a variable. Returns false when there is none. */
static bool env_read_name(struct expansion *x, char name[NAME_MOST + 1])
{
	size_t n = 0;

	while (x->at < x->end && *x->at && strchr(WORD, *x->at) && n < NAME_MOST)
		name[n++] = *x->at++;
	name[n] = '\0';
	return n && !strchr(DIGITS, name[0]);
}

static const char *env_look_up(const struct expansion *x, const char *name)
{
	return x->env->get ? x->env->get(name) : NULL;
}

static int env_put_variable(struct expansion *x, const char *name)
{
	const char *value = env_look_up(x, name);

	if (!value)
		return refuse(x,
			      "the environment variable %s is not set; set it, or write "
			      "\"${%s:-default}\"",
			      name, name);
	if (!env_is_utf8(value))
		return refuse(x, "the environment variable %s is not text in UTF-8", name);
	if (!value[0] && !x->empty[0])
		snprintf(x->empty, sizeof(x->empty), "%s", name);
	fputs(value, x->out);
	return 0;
}

/* Reads a default and its closing brace. Writes the default if it is <used>. */
static int env_read_default(struct expansion *x, bool used)
{
	while (!env_skip(x, "}")) {
		if (x->at == x->end)
			return refuse(x, "${ has no closing }");
		if (env_skip(x, "$") && (x->at == x->end || *x->at != '$'))
			return refuse(x, "a default cannot have variables; write $$ for a dollar");
		if (used)
			fputc(*x->at, x->out);
		x->at++;
	}
	return 0;
}

/* Reads what follows a dollar. */
static int env_read_reference(struct expansion *x)
{
	char name[NAME_MOST + 1];

	if (env_skip(x, "$")) {
		fputc('$', x->out);
		return 0;
	}
	if (env_skip(x, "{") && env_read_name(x, name)) {
		const char *value = env_look_up(x, name);
		bool is_set = value && *value;

		if (env_skip(x, "}"))
			return env_put_variable(x, name);
		if (env_skip(x, ":-"))
			return (is_set && env_put_variable(x, name)) ? -EINVAL
								     : env_read_default(x, !is_set);
	}
	return refuse(x, "expected ${NAME}, ${NAME:-default}, or $$ for a dollar");
}

static int env_read_all(struct expansion *x)
{
	char name[NAME_MOST + 1];
	int r = 0;

	if (!memchr(x->at, '$', (size_t)(x->end - x->at))) {
		if (env_read_name(x, name) && x->at == x->end)
			return env_put_variable(x, name);
		return refuse(x, "expected the name of a variable, or a text with ${NAME} or "
				 "${NAME:-default}");
	}
	while (x->at < x->end && !r) {
		if (env_skip(x, "$"))
			r = env_read_reference(x);
		else
			fputc(*x->at++, x->out);
		if (!r && ftell(x->out) > RESULT_MOST)
			r = refuse(x, "too large: more than %u bytes", RESULT_MOST);
	}
	return r;
}

/* An empty variable is often a failed look-up. A port without a host stands for all addresses. */
static int env_report_empty(const struct expansion *x, const char *result)
{
	if (result[0] == ':' && result[1] && !result[1 + strspn(result + 1, DIGITS "-")])
		return refuse(x,
			      "the environment variable %s is empty, which leaves a port without a "
			      "host; set it, or write \"${%s:-}\" for all addresses",
			      x->empty, x->empty);
	tell(x, LB_CONFIG_WARNING,
	     "the environment variable %s is empty; write \"${%s:-}\" if it may be", x->empty,
	     x->empty);
	return 0;
}

/* Expands <size> bytes of <from>. Free *ret, which ends in a NUL, also after a failure. */
static int env_expand(const struct lb_config_env *env, const struct lb_yaml_node *node,
		      const char *from, size_t size, char **ret, size_t *ret_size)
{
	struct expansion x = {env, node, from, from + size, open_memstream(ret, ret_size), ""};
	bool failed;
	int r;

	if (!x.out)
		return -ENOMEM;
	r = env_read_all(&x);
	failed = ferror(x.out);
	if (fclose(x.out) || failed || !*ret)
		return -ENOMEM;
	/* The bytes have the same variables as the text. */
	return !r && x.empty[0] && from == node->text ? env_report_empty(&x, *ret) : r;
}

int lb_config_env_expand(void *env, struct lb_yaml_node *node)
{
	LB_AUTO_FREE char *text = NULL, *bytes = NULL;
	size_t size = 0, count = 0;
	int r;

	r = env_expand(env, node, node->text, strlen(node->text), &text, &size);
	if (!r && node->bytes)
		r = env_expand(env, node, node->bytes, node->bytes_count, &bytes, &count);
	if (r)
		return r == -EINVAL ? 0 : r;
	/* A backslash from a variable is no forgotten escape, so nothing warns about it. */
	node->escapes |= !strchr(node->text, '\\');
	/* The quotes were for the dollar. One word may be a number or `true`, but is never null. */
	node->plain = size && !text[strspn(text, WORD)] && strcasecmp(text, "null") != 0;
	node->has_nul = bytes && memchr(bytes, 0, count);
	free(node->text);
	free(node->bytes);
	node->text = LB_TAKE_PTR(text);
	node->bytes = LB_TAKE_PTR(bytes);
	node->bytes_count = count;
	return 0;
}
