# SPDX-License-Identifier: MIT
#
# layer4-lb as an image: the daemon, its tools, keepalived, BIRD, and what they load. See
# docs/containers.md.
#
#   docker build -t layer4-lb .
#   make image                  without a registry: the base is made by debootstrap
#
# The tag below names one day's state of Debian 12.
ARG BASE=docker.io/library/debian:bookworm-20250520-slim

FROM ${BASE} AS build
WORKDIR /src
# Only what this needs: another source file does not install everything again.
COPY scripts/install-deps scripts/
RUN apt-get update \
 && apt-get install -y --no-install-recommends ca-certificates libcap2-bin ncurses-base python3 \
    keepalived bird2 \
 && scripts/install-deps
COPY . .
RUN make -s O=/out && scripts/packaging/image-root /out /image

FROM scratch
COPY --from=build /image /
LABEL org.opencontainers.image.title="layer4-lb" \
      org.opencontainers.image.description="TCP and UDP load balancer with an eBPF dataplane" \
      org.opencontainers.image.licenses="MIT AND GPL-2.0-or-later"
# Not root: the file of the daemon carries the capabilities that the container was given.
USER 65532:65532
# The ports of the samples. Others work too: publish those of your rules.
EXPOSE 8080 8090
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=3s --start-period=10s CMD ["/usr/bin/lbctl", "status"]
ENTRYPOINT ["/usr/bin/layer4-lb"]
CMD ["--config", "/etc/layer4-lb/lb.yaml"]
