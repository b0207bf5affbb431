# The manual as a site. It needs no other host, so it has its own copy of Mermaid for the diagrams.
DOCS_FACTS := python3 -VV 2>/dev/null || true; sed -n "/^docs = /,/^]/p" pyproject.toml
DOCS_VENV := $(KEEL_CACHE)/docs-$(shell ($(DOCS_FACTS)) | sha256sum 2>/dev/null | cut -c1-12)
MERMAID_VERSION := 13.0.0
MERMAID_SHA256 := b53f1c4cf2da9c6c17fc1f09c47e5468a53df95b946bf971de53fcd675e0400f
MERMAID := $(KEEL_CACHE)/mermaid-$(MERMAID_VERSION).tgz
# These files keep their paths, so that the same links work in a clone and in the site.
SITE_FILES := $(wildcard *.md) docs netns/README.md tests/simulation/README.md LICENSE debian/changelog ansible/CHANGELOG.md

$(DOCS_VENV)/done:
	@tests/venv $(DOCS_VENV) docs

$(MERMAID):
	@command -v npm >/dev/null || { echo 'the diagrams need npm: apt-get install npm' >&2; exit 77; }
	mkdir -p build $(@D)
	cd build && npm pack --loglevel=error mermaid@$(MERMAID_VERSION)
	sha256sum --check --quiet <<<'$(MERMAID_SHA256)  build/$(@F)'
	mv build/$(@F) $@

.PHONY: docs
docs: $(MERMAID) $(DOCS_VENV)/done ## build the manual as a site in build/site, and check its links
	rm -rf build/pages
	mkdir -p build/pages/mermaid
	cp -r --parents $(SITE_FILES) build/pages
	cp release/site/site.css release/site/diagrams.js build/pages
	tar -xf $(MERMAID) -C build/pages/mermaid --strip-components=1 package/dist/mermaid.min.js package/LICENSE
	$(DOCS_VENV)/bin/mkdocs build --config-file release/site/mkdocs.yml
	@echo 'To read the site, run: python3 -m http.server --bind 127.0.0.1 --directory build/site'

.PHONY: docs-test
docs-test: browser-deps ## build the site, and test it in headless Chromium
	$(MAKE) docs
	$(PY) -m pytest tests/conventions/site_in_browser.py
