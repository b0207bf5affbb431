# The lab's targets; all need root. `netns/lab --help` has the lab itself.

.PHONY: lab-deps
lab-deps:
	@netns/deps

.PHONY: packages
packages: lab-deps ## build and lint the Debian packages, print their names
	netns/build

.PHONY: demo
demo: lab-deps ## three appliances over a bad link, and what keel does on them
	netns/demo

.PHONY: lab-test
lab-test: lab-deps venv ## the lab's own tests, on this machine's kernel
	$(PY) -m pytest netns/tests

.PHONY: etcd-test
etcd-test: lab-deps venv ## keel's etcd settings, certificates and client against the real etcd
	$(PY) -m pytest -n 4 --dist worksteal netns/etcd

.PHONY: image-test
image-test: lab-deps ## the tests of coverage, slow and fuzz with Debian 13's own Python
	netns/imagetest

.PHONY: scenarios
scenarios: lab-deps ## the scenarios, with their table; `netns/check NAME` runs one
	netns/check

.PHONY: scenarios-long
scenarios-long: lab-deps ## the scenarios that take too long for make check; not in CI
	netns/check --long

.PHONY: images
images: lab-deps
	netns/check --images

# Work that mostly waits (etcd-test, scenarios) runs beside work that only computes, so that no core
# is idle; image-test runs beside all of it.
.PHONY: check check-lab
check: lab-deps ## everything that has to hold: what CI runs
	$(MAKE) --jobs=6 image-test check-lab

check-lab:
	$(MAKE) --output-sync=target \
		packages images etcd-test lint lint-certificates lint-alerts lab-test
	$(MAKE) scenarios

.PHONY: bench
bench: lab-deps ## keel beside bare etcd in one run (PARTS="bootstrap rejoin" for some); not in CI
	netns/bench $(PARTS)

.PHONY: soak
soak: lab-deps venv ## a cluster from three to five and back over the bad link, 200 replacements; not in CI
	netns/soak
	KEEL_REPLACEMENTS=200 $(PY) -m pytest -s netns/etcd/test_replacements.py
