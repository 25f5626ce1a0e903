// SPDX-License-Identifier: MIT
/*
 * Moves parts of FOLDER/data with libcurl, each over a new connection, and compares every byte.
 * Starting curl itself would take longer than most transfers. The server offers FOLDER, and
 * stores what is put to /incoming/NAME in FOLDER/incoming/NAME.
 *
 *   https FOLDER HOST-NAME ADDRESS
 *
 * reads lines:    up|down PORT OFFSET BYTES SEND-PROXY-HEADER
 * answers each:   ok|failed|wrong LOCAL-PORT MICROSECONDS DETAIL
 */
#include <curl/curl.h>
#include <err.h>
#include <fcntl.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

struct transfer {
	CURL *curl;
	const char *bytes;
	size_t size, sent, verified;
	bool up, wrong;
};

static void https_verify(struct transfer *t, const char *got, size_t length)
{
	if (length > t->size - t->verified || memcmp(got, t->bytes + t->verified, length) != 0)
		t->wrong = true;
	else
		t->verified += length;
}

static size_t https_on_data(char *got, size_t one, size_t length, void *arg)
{
	struct transfer *t = arg;

	if (!t->up)
		https_verify(t, got, one * length);
	return t->wrong ? 0 : length;
}

static size_t https_on_space(char *space, size_t one, size_t length, void *arg)
{
	struct transfer *t = arg;

	if (one * length > t->size - t->sent)
		length = t->size - t->sent;
	memcpy(space, t->bytes + t->sent, length);
	t->sent += length;
	return length;
}

static void https_verify_stored(struct transfer *t, const char *path)
{
	int fd = open(path, O_RDONLY);
	static char part[65536];
	ssize_t length;

	if (fd < 0)
		return;
	while (!t->wrong && (length = read(fd, part, sizeof(part))) > 0)
		https_verify(t, part, (size_t)length);
	close(fd);
	unlink(path);
}

static void https_move(struct transfer *t, const char *host, size_t offset)
{
	char path[32] = "data", url[320], range[48], error[CURL_ERROR_SIZE] = "";
	curl_off_t took_us = 0;
	long port = 0;
	CURLcode failed;

	if (t->up)
		snprintf(path, sizeof(path), "incoming/%d", getpid());
	snprintf(url, sizeof(url), "https://%s/%s", host, path);
	snprintf(range, sizeof(range), "%zu-%zu", offset, offset + t->size - 1);
	curl_easy_setopt(t->curl, CURLOPT_URL, url);
	curl_easy_setopt(t->curl, CURLOPT_UPLOAD, (long)t->up);
	curl_easy_setopt(t->curl, CURLOPT_INFILESIZE_LARGE, (curl_off_t)t->size);
	curl_easy_setopt(t->curl, CURLOPT_RANGE, t->up ? NULL : range);
	curl_easy_setopt(t->curl, CURLOPT_ERRORBUFFER, error);
	t->sent = t->verified = 0;
	t->wrong = false;

	failed = curl_easy_perform(t->curl);
	curl_easy_getinfo(t->curl, CURLINFO_LOCAL_PORT, &port);
	curl_easy_getinfo(t->curl, CURLINFO_TOTAL_TIME_T, &took_us);
	curl_easy_setopt(t->curl, CURLOPT_ERRORBUFFER, NULL);
	if (!failed && t->up)
		https_verify_stored(t, path);
	/* TLS notices a changed byte before the comparison can. */
	if (failed ? strstr(error, "bad record mac") != NULL : t->verified != t->size)
		t->wrong = true;
	fputs(t->wrong ? "wrong" : failed ? "failed" : "ok", stdout);
	printf(" %ld %ld %zu bytes sent, %zu verified. %.*s\n", port, (long)took_us, t->sent,
	       t->verified, (int)strcspn(error, "\n"), error);
	fflush(stdout);
}

static void https_init(struct transfer *t, const char *address)
{
	char target[64];

	t->curl = curl_easy_init();
	if (!t->curl)
		errx(1, "libcurl does not start");
	snprintf(target, sizeof(target), "::%s:", address);
	curl_easy_setopt(t->curl, CURLOPT_CONNECT_TO, curl_slist_append(NULL, target));
	curl_easy_setopt(t->curl, CURLOPT_HTTPHEADER, curl_slist_append(NULL, "Connection: close"));
	curl_easy_setopt(t->curl, CURLOPT_PROXY, "");
	curl_easy_setopt(t->curl, CURLOPT_CAINFO, "ca.pem");
	curl_easy_setopt(t->curl, CURLOPT_CAPATH, NULL);
	/* The cheapest choices, whatever this machine prefers. */
	curl_easy_setopt(t->curl, CURLOPT_SSL_EC_CURVES, "X25519");
	curl_easy_setopt(t->curl, CURLOPT_TLS13_CIPHERS, "TLS_AES_128_GCM_SHA256");
	curl_easy_setopt(t->curl, CURLOPT_FAILONERROR, 1L);
	curl_easy_setopt(t->curl, CURLOPT_BUFFERSIZE, 102400L); /* as the program curl sets it */
	curl_easy_setopt(t->curl, CURLOPT_WRITEFUNCTION, https_on_data);
	curl_easy_setopt(t->curl, CURLOPT_WRITEDATA, t);
	curl_easy_setopt(t->curl, CURLOPT_READFUNCTION, https_on_space);
	curl_easy_setopt(t->curl, CURLOPT_READDATA, t);
}

int main(int argc, char **argv)
{
	static struct transfer t;
	char direction[8];
	long port, header;
	const char *data;
	struct stat file;
	size_t offset;
	int fd;

	if (argc != 4)
		errx(2, "usage: https FOLDER HOST-NAME ADDRESS");
	fd = chdir(argv[1]) ? -1 : open("data", O_RDONLY);
	if (fd < 0 || fstat(fd, &file))
		err(1, "%s/data", argv[1]);
	data = mmap(NULL, (size_t)file.st_size, PROT_READ, MAP_SHARED | MAP_POPULATE, fd, 0);
	if (data == MAP_FAILED)
		err(1, "mmap");
	https_init(&t, argv[3]);

	while (scanf("%7s %ld %zu %zu %ld", direction, &port, &offset, &t.size, &header) == 5) {
		if (offset + t.size > (size_t)file.st_size)
			errx(2, "the file is too short");
		t.up = strcmp(direction, "up") == 0;
		t.bytes = data + offset;
		curl_easy_setopt(t.curl, CURLOPT_PORT, port);
		curl_easy_setopt(t.curl, CURLOPT_HAPROXYPROTOCOL, header);
		https_move(&t, argv[2], offset);
	}
	return 0;
}
