# The lab's targets. All of them require root. See also `netns/lab --help`.

.PHONY: lab-deps
lab-deps:
	@netns/deps

.PHONY: packages
packages: lab-deps ## build and lint the Debian packages, and print their paths
	netns/build

.PHONY: demo
demo: lab-deps ## show keel on three Debian containers with slow, lossy links
	netns/demo

.PHONY: lab-test
lab-test: lab-deps venv ## test the lab itself on this machine's kernel
	$(PY) -m pytest netns/tests

.PHONY: etcd-test
etcd-test: lab-deps venv ## test keel's settings, certificates and client with real etcd
	$(PY) -m pytest -n 4 --dist worksteal netns/etcd

.PHONY: image-test
image-test: lab-deps ## run the coverage, slow and fuzz tests with Debian 13's Python
	netns/imagetest

.PHONY: scenarios
scenarios: lab-deps ## run the scenarios (`netns/check NAME` runs one)
	netns/check

.PHONY: scenarios-long
scenarios-long: lab-deps ## run the long scenarios (not part of `make check`)
	netns/check --long

.PHONY: images
images: lab-deps
	netns/check --images

# Targets that mostly wait (etcd-test, scenarios) run in parallel with targets that only compute, so
# that no core is idle. image-test runs in parallel with all of them.
.PHONY: check check-lab
check: lab-deps browser-deps ## run all checks, including the tests in the lab
	$(MAKE) --jobs=6 image-test check-lab

check-lab:
	$(MAKE) --output-sync=target \
		packages images etcd-test lint lint-certificates lint-alerts lab-test page-test sequences
	$(MAKE) scenarios

.PHONY: vm
vm: ## run the lab on Debian 13's kernel in QEMU (not part of `make check`)
	@netns/deps qemu-system-x86 e2fsprogs
	netns/vm

.PHONY: bench
bench: lab-deps ## compare keel with bare etcd (select with PARTS="join rejoin")
	netns/bench $(PARTS)

.PHONY: soak
soak: lab-deps venv ## grow and shrink a cluster under load, then replace 200 CRLs
	netns/soak
	KEEL_REPLACEMENTS=200 $(PY) -m pytest -s netns/etcd/test_replacements.py
