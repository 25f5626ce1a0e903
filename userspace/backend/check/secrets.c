/* SPDX-License-Identifier: MIT */
/* See secrets.h. */
#include "backend/check/secrets.h"

#include <ctype.h>

#include <openssl/evp.h>

#include "base/hash.h"

/* So many bytes in a row of a secret are an echo, wherever they stand. */
#define ECHO_MIN 4u
#define STARS    3u

void lb_check_fill_in(const struct lb_health_check_config *config, struct lb_text text,
		      lb_check_put_fn put, void *arg)
{
	const char *password = lb_health_check_password(config);
	const size_t mark = strlen(LB_CHECK_PASSWORD_MARK);

	while (text.size) {
		char *at = password ? memmem(text.data, text.size, LB_CHECK_PASSWORD_MARK, mark)
				    : NULL;
		size_t before = at ? (size_t)(at - text.data) : text.size;

		put(arg, text.data, before);
		if (!at)
			return;
		put(arg, password, strlen(password));
		text = (struct lb_text){at + mark, text.size - before - mark};
	}
}

void lb_check_put_file(void *arg, const void *bytes, size_t n)
{
	fwrite(bytes, 1, n, arg);
}

bool lb_check_basic(const struct lb_health_check_config *config, char buf[LB_CHECK_BASIC_BYTES])
{
	char plain[LB_CHECK_USER_MAX + 1 + LB_CHECK_PASSWORD_MAX + 1];
	const char *password = lb_health_check_password(config);

	if (!password || !config->user)
		return false;
	snprintf(plain, sizeof(plain), "%s:%s", config->user, password);
	(void)EVP_EncodeBlock((unsigned char *)buf, (const unsigned char *)plain,
			      (int)strlen(plain));
	return true;
}

/* Hands each text that the check sends to <put>, as lb.yaml has it. */
static void secrets_each_sent(const struct lb_health_check_config *config, lb_check_put_fn put,
			      void *arg)
{
	put(arg, lb_health_check_send(config)->data, lb_health_check_send(config)->size);
	put(arg, config->body.data, config->body.size);
	for (size_t i = 0; i < config->steps_count; i++) {
		put(arg, config->steps[i].send.data, config->steps[i].send.size);
		put(arg, config->steps[i].send_hex.data, config->steps[i].send_hex.size);
	}
	for (size_t i = 0; i < config->headers_count; i++)
		put(arg, config->headers[i], strlen(config->headers[i]));
}

/* --- echoes ----------------------------------------------------------------------------------- */

/* The search for an echo that begins at one position of a server's text. */
struct echo {
	const unsigned char *text;
	size_t left;     /* bytes from <text> on */
	bool word_start; /* no letter or digit is before <text> */
	size_t length;   /* of the longest echo so far */
};

/*
 * An echo that is shorter than ECHO_MIN is a whole word of the secret, or the beginning of one
 * where the text is cut off. Servers may change the case of what they echo.
 */
static void secrets_find_echo(void *arg, const void *bytes, size_t size)
{
	const unsigned char *secret = bytes;
	struct echo *e = arg;

	for (size_t at = 0; at < size; at++) {
		size_t n = 0;
		bool word;

		while (n < e->left && at + n < size &&
		       tolower(secret[at + n]) == tolower(e->text[n]))
			n++;
		word = e->word_start && (!at || !isalnum(secret[at - 1])) &&
		       (n == e->left ||
			(!isalnum(e->text[n]) && (at + n == size || !isalnum(secret[at + n]))));
		if (n > e->length && (n >= ECHO_MIN || (word && (isalnum(*e->text) || n == size))))
			e->length = n;
	}
}

size_t lb_check_conceal(const struct lb_health_check_config *config, char *text, size_t n)
{
	const char *password = lb_health_check_password(config);
	size_t out = 0, hidden_to = 0, stars = 0;
	char basic[LB_CHECK_BASIC_BYTES] = "";
	bool word_start = true;

	(void)lb_check_basic(config, basic);
	for (size_t i = 0; i < n; i++) {
		struct echo e = {(const unsigned char *)text + i, n - i, word_start, 0};

		secrets_each_sent(config, secrets_find_echo, &e);
		secrets_find_echo(&e, password, password ? strlen(password) : 0);
		secrets_find_echo(&e, basic, strlen(basic));
		word_start = !isalnum(*e.text);
		if (i + e.length > hidden_to)
			hidden_to = i + e.length;
		if (i >= hidden_to) {
			text[out++] = text[i];
			stars = 0;
		} else if (stars++ < STARS) {
			text[out++] = '*';
		}
	}
	return out;
}

/* --- the subject of shared checks ------------------------------------------------------------- */

static void secrets_write_line(const struct lb_text *text, FILE *out)
{
	if (text->data)
		fwrite(text->data, 1, text->size, out);
	fputc('\n', out);
}

static void secrets_write_search(const struct lb_check_search *search, FILE *out)
{
	secrets_write_line(&search->contains, out);
	secrets_write_line(&search->lacks, out);
	secrets_write_line(&search->pattern, out);
}

static void secrets_digest(void *arg, const void *bytes, size_t n)
{
	uint64_t *digest = arg;
	const uint64_t both[] = {*digest, n ? lb_hash(bytes, n) : 0};

	*digest = lb_hash(both, sizeof(both));
}

void lb_check_write_question(const struct lb_health_check_config *config, FILE *out)
{
	bool password = lb_health_check_password(config);
	uint64_t digest = 0;

	if (config->protocol == LB_HEALTH_CHECK_DNS)
		fprintf(out, "%s %d\n", config->dns_name ? config->dns_name : "", config->dns_type);
	for (size_t i = 0; i < config->expect_rcode_count; i++)
		fprintf(out, "rcode %d\n", (int)config->expect_rcode[i]);
	if (config->allow_silence)
		fputs("silence\n", out);
	if (config->http_version != LB_HTTP_1_1 || !config->default_headers)
		fprintf(out, "http %d %d\n", (int)config->http_version, config->default_headers);
	for (size_t i = 0; i < config->pause_status_count; i++)
		fprintf(out, "pause %u-%u\n", (unsigned int)config->pause_status[i].from,
			(unsigned int)config->pause_status[i].to);
	if (!password && !config->role && !config->method && !config->headers_count &&
	    !config->body.data && !config->steps_count &&
	    !lb_check_search_is_given(&config->search)) {
		secrets_write_line(lb_health_check_send(config), out);
		secrets_write_line(lb_health_check_expect(config), out);
		return;
	}
	/*
	 * Other nodes see a hash of the subject, and could try guesses against it. So it has
	 * nothing of the password, and of the other secrets one byte: every 256th guess fits.
	 */
	secrets_each_sent(config, secrets_digest, &digest);
	fprintf(out, "%02x %d %d %s\n%s\n", (unsigned int)(digest >> 56), password,
		(int)config->role, config->method ? config->method : "GET",
		config->user ? config->user : "");
	secrets_write_line(lb_health_check_expect(config), out);
	secrets_write_search(&config->search, out);
	for (size_t i = 0; i < config->steps_count; i++) {
		secrets_write_line(&config->steps[i].expect, out);
		secrets_write_line(&config->steps[i].expect_hex, out);
		secrets_write_search(&config->steps[i].search, out);
	}
}
