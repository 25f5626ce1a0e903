# SPDX-License-Identifier: MIT
#
# What is given to others: the Debian package, the tar file and the image. docs/install.md.

.PHONY: deb deb-test deb-test-firewall install-test compilers
.PHONY: image image-test compose-test k8s-check
.PHONY: dist dist-sources
dist: ## build a tar file for other distributions, with its libraries, into build/dist/
	@scripts/install-deps
	+@$(MAKE) --no-print-directory O=$(O) all
	@LB_BUILD=$(O) scripts/packaging/dist $(O)/dist
dist-sources: dist ## also fetch the sources of these libraries, to publish beside the tar file
	@scripts/packaging/dist-sources $(O)/dist/layer4-lb-$(VERSION)-linux-$$(uname -m).tar.gz
deb: ## build the Debian package into build/deb/ and check it with lintian
	@scripts/install-deps --deb
	@LB_BUILD=$(O) scripts/packaging/deb
deb-test: ## install, run, upgrade and purge the package in a Debian chroot (root)
	@scripts/install-deps --deb
	+@$(MAKE) --no-print-directory O=$(O) all
	@LB_BUILD=$(O) scripts/packaging/deb-test
deb-test-firewall: ## run the package behind ufw, with two nginx and 100,000 connections (root)
	@scripts/install-deps --deb
	@LB_BUILD=$(O) scripts/packaging/deb-test-firewall
install-test: ## follow docs/install.md in a scratch Debian: from a git URL, and the package (root)
	@scripts/install-deps --deb
	+@$(MAKE) --no-print-directory O=$(O) all
	@LB_BUILD=$(O) scripts/packaging/install-test
compilers: ## build with gcc 13 to 15 and a newer clang, and run the unit tests (half an hour)
	@scripts/install-deps --test
	@LB_BUILD=$(O) scripts/checks/compilers
image: ## build the container image without a registry (root)
	@scripts/install-deps --image
	@LB_BUILD=$(O) scripts/packaging/image
image-test: ## build the container image and test it with podman (root)
	@scripts/install-deps --image
	+@$(MAKE) --no-print-directory O=$(O) all
	@LB_BUILD=$(O) scripts/packaging/image
	@LB_BUILD=$(O) scripts/packaging/image-test
compose-test: ## build the image and test docker-compose.yml with a Docker daemon of its own (root)
	@scripts/install-deps --image --compose
	+@$(MAKE) --no-print-directory O=$(O) all
	@LB_BUILD=$(O) scripts/packaging/image
	@LB_BUILD=$(O) scripts/packaging/compose-test
k8s-check: ## check the manifests in deploy/k8s against the Kubernetes types (npm)
	@scripts/packaging/k8s-check
