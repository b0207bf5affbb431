# The lab's targets. All of them require root. See also `netns/lab --help`.

# Both check the host first. A target that boots no appliance needs only image-deps.
.PHONY: image-deps lab-deps
image-deps:
	@netns/deps

lab-deps:
	@netns/host --boot
	@netns/deps

# With the prerequisites `lab-deps venv`, `make --jobs` would create the Python environment beside
# the host's check, and before python3-venv is installed. These targets create it afterwards.
.PHONY: image-venv lab-venv
image-venv lab-venv: %-venv: %-deps
	@tests/venv $(VENV)

.PHONY: packages
packages: image-deps ## build and lint the Debian packages, and print their paths
	netns/build

.PHONY: demo
demo: lab-deps ## show keel on three Debian containers with slow, lossy links
	netns/demo

.PHONY: lab-test
lab-test: lab-venv ## test the lab itself on this machine's kernel
	$(PY) -m pytest netns/tests

.PHONY: etcd-test
etcd-test: image-venv ## test keel's settings, certificates and client with real etcd
	$(PY) -m pytest -n 4 --dist worksteal netns/etcd

.PHONY: database-test
database-test: image-venv ## test backups, imports and repairs with real PostgreSQL and pgBackRest
	$(PY) -m pytest netns/database

.PHONY: image-test
image-test: image-deps ## run `test-hours`, `slow` and `fuzz` with Debian 13's Python
	netns/imagetest

.PHONY: image-test-third
image-test-third: image-deps
	netns/imagetest --third

.PHONY: image-coverage
image-coverage: image-deps ## run `test` and `test-hours` with Debian 13's Python, and check the coverage
	netns/imagetest --coverage

.PHONY: lint-ansible
lint-ansible: image-deps ## check the Ansible collection with ansible-lint
	netns/ansiblelint

.PHONY: lint-workflows
lint-workflows: image-deps ## check GitHub's workflows with actionlint (needs micromamba)
	python3 -m netns.commands.workflow_lint

.PHONY: scenarios
scenarios: lab-deps ## run the scenarios of `make check-all` (`netns/check NAME` runs one)
	netns/check

.PHONY: scenarios-fixed scenarios-shard
scenarios-fixed: lab-deps ## run the scenarios that `make check-rest` adds to every shard
	netns/check --fixed

scenarios-shard: lab-deps ## run the shard of this commit (select another with KEEL_SHARD=N)
	shard=$$(netns/plan shard); netns/check --shard "$$shard"

.PHONY: scenarios-long
scenarios-long: lab-deps ## run the scenarios that `make check-all` leaves out
	netns/check --long

.PHONY: scenarios-kernel
scenarios-kernel: lab-venv ## run the main scenarios on the kernel's WireGuard and netem
	nice netns/check --kernel --images
	$(PY) -m pytest netns/uml
	KEEL_SCENARIOS_AT_ONCE=$${KEEL_SCENARIOS_AT_ONCE:-2} netns/check --kernel

.PHONY: images-quick images-rest
images-quick images-rest: images-%: lab-deps
	netns/check --$* --images

# The parts create the Python environment.
.PHONY: check
check: lab-deps ## run lint, the quick tests, the packages, real etcd and the main scenarios
	@netns/maincheck

# The other checks run one after the other beside the scenarios. More of them at once would prolong
# the scenarios, whose appliances use CPU time for as long as they run. The guests of
# scenarios-kernel have virtual clocks and a low priority, so they use the CPU time that is left.
# They take turns with the sequences and the slower tests, because any two would take too long.
.PHONY: check-rest scenarios-rest beside-scenarios other-checks
check-rest: lab-venv ## run what `make check-all` adds to `make check`
	@$(INSTALL_BROWSER)
	$(MAKE) --jobs=3 --output-sync=target images-rest lab-test lint-ansible
	shard=$$(netns/plan shard); if ((shard % 2)); then \
		$(MAKE) --jobs=2 scenarios-rest beside-scenarios; \
	else \
		$(MAKE) --jobs=3 scenarios-rest other-checks scenarios-kernel; \
	fi
	$(MAKE) lint-workflows

scenarios-rest:
	netns/check --rest

beside-scenarios: other-checks
	shard=$$(netns/plan shard); if ((shard % 4 == 1)); then \
		nice $(MAKE) image-test-third; \
	else \
		nice $(MAKE) sequences; \
	fi

other-checks:
	$(MAKE) --jobs=1 database-test page-test docs-test lint-certificates lint-alerts tour

.PHONY: check-all
check-all: ## run `make check` and then `make check-rest`, as .ci/run does
	$(MAKE) check
	$(MAKE) check-rest

.PHONY: release-check
release-check: lab-deps ## run every check of a release on this commit; continues after Ctrl-C
	netns/releasecheck

.PHONY: vm
vm: ## test keel on Debian 13's binary kernel in QEMU (not part of `make check-all`)
	@netns/deps qemu-system-x86
	netns/vm

.PHONY: bench
bench: lab-deps ## compare keel with bare etcd (select with PARTS="join rejoin")
	netns/bench $(PARTS)

.PHONY: soak
soak: lab-venv ## grow and shrink a cluster under load, then replace 200 CRLs
	netns/soak
	KEEL_REPLACEMENTS=200 $(PY) -m pytest -s netns/etcd/test_replacements.py
