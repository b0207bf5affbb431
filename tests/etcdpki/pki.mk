PKILINT := $(KEEL_CACHE)/pkilint

.PHONY: lint-certificates
lint-certificates: venv ## every kind of certificate and CRL before openssl and pkilint
	tests/etcdpki/pkilint-venv $(PKILINT) $(PY)
	rm -rf build/pki-lint
	$(PY) -m tests.etcdpki.linters --out build/pki-lint --need openssl pkilint --pkilint $(PKILINT)
