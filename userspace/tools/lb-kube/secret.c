/* SPDX-License-Identifier: MIT */
/* See secret.h. A write names the version that it replaces, so only one key can get in. */
#include "tools/lb-kube/secret.h"

#include <sys/random.h>

#include <openssl/evp.h>

#include "tools/common/text_file.h"

#define FIELD     "key"
#define KEY_BYTES 32
#define REQUEST_S 5u
#define CONFLICT  409

static int secret_save(const char *path, const char *base64)
{
	LB_AUTO_FREE unsigned char *text = lb_kube_must(calloc(1, strlen(base64) + 1));

	if (EVP_DecodeBlock(text, (const unsigned char *)base64, strlen(base64)) < 0)
		return -EINVAL;
	return lb_text_file_replace(path, (char *)text, 0600);
}

static void secret_on_answer(struct lb_kube_request *r, int status, json_t *answer)
{
	struct lb_kube_secret *s = lb_container_of(r, struct lb_kube_secret, request);
	const struct lb_kube_options *o = r->api->options;
	LB_AUTO_FREE char *task = lb_kube_format("get a key from the Secret %s", o->cluster_secret);
	const char *key = lb_kube_text(answer, "data." FIELD);
	const bool good = lb_kube_is_success(status);
	const int err = good && *key ? secret_save(o->cluster_key, key) : 0;

	/* If a write has left the Secret empty, the next one has to wait. */
	if (err || (good ? !*key && s->empty : status != CONFLICT)) {
		if (err)
			snprintf(r->error, sizeof(r->error), "%s: %s", o->cluster_key,
				 strerror(-err));
		lb_kube_request_failed(r, task);
	}
	lb_kube_replace(&s->empty, good && !*key ? json_incref(answer) : NULL);
	s->done = good && *key && !err;
	if (s->done)
		lb_kube_request_succeeded(r, task);
}

/* NULL: the kernel has no random numbers. */
static json_t *secret_new_key(const json_t *empty)
{
	char text[2 * KEY_BYTES + 1];
	uint8_t bytes[KEY_BYTES];

	if (getrandom(bytes, sizeof(bytes), 0) != sizeof(bytes))
		return NULL;
	for (size_t i = 0; i < sizeof(bytes); i++)
		snprintf(text + 2 * i, 3, "%02x", bytes[i]);
	return json_pack("{s:{s:s},s:{s:s}}", "metadata", "resourceVersion",
			 lb_kube_text(empty, "metadata.resourceVersion"), "stringData", FIELD,
			 text);
}

void lb_kube_secret_run(struct lb_kube_secret *s)
{
	const struct lb_kube_options *o = s->request.api->options;
	LB_AUTO_FREE char *path = NULL;
	json_t *patch;

	if (s->done || !lb_kube_request_is_due(&s->request))
		return;
	path = lb_kube_format("/api/v1/namespaces/%s/secrets/%s", o->namespace, o->cluster_secret);
	patch = s->empty ? secret_new_key(s->empty) : NULL;
	lb_kube_request_send(&s->request, patch ? "PATCH" : "GET", path, patch, REQUEST_S);
}

void lb_kube_secret_open(struct lb_kube_secret *s, struct lb_kube_api *api)
{
	*s = (struct lb_kube_secret){{api, secret_on_answer},
				     .done = !*api->options->cluster_secret};
}

void lb_kube_secret_close(struct lb_kube_secret *s)
{
	lb_kube_request_cancel(&s->request);
	json_decref(s->empty);
}
