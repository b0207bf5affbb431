# The manual as a site. It needs no other host, so it has its own copy of each script.
DOCS_FACTS := python3 -VV 2>/dev/null || true; sed -n "/^docs = /,/^]/p" pyproject.toml
DOCS_VENV := $(KEEL_CACHE)/docs-$(shell ($(DOCS_FACTS)) | sha256sum 2>/dev/null | cut -c1-12)
# These packages of npm draw the diagrams, index the sections, and find the stems of words.
MERMAID := $(KEEL_CACHE)/npm/mermaid@13.0.0.tgz
MINISEARCH := $(KEEL_CACHE)/npm/minisearch@7.3.1.tgz
STEMMER := $(KEEL_CACHE)/npm/stemmer@2.0.1.tgz
$(MERMAID): SHA256 := b53f1c4cf2da9c6c17fc1f09c47e5468a53df95b946bf971de53fcd675e0400f
$(MINISEARCH): SHA256 := aab09e58bcf0e4dc93f0bf7d53b2a10959be083bf8237bc094b754f8256d72c2
$(STEMMER): SHA256 := e94a3698cc7c6efcd2a9f29e94868c64c03416e86a1eea355bb3e5b059608900
# These files keep their paths, so that the same links work in a clone and in the site.
SITE_FILES := $(wildcard *.md) docs netns/README.md tests/simulation/README.md LICENSE debian/changelog ansible/CHANGELOG.md

$(DOCS_VENV)/done:
	@tests/venv $(DOCS_VENV) docs

$(MERMAID) $(MINISEARCH) $(STEMMER):
	@command -v npm >/dev/null || { echo 'the site needs npm: apt-get install npm' >&2; exit 77; }
	mkdir -p build $(@D)
	cd build && npm pack --loglevel=error $(basename $(@F))
	sha256sum --check --quiet <<<'$(SHA256)  build/$(subst @,-,$(@F))'
	mv build/$(subst @,-,$(@F)) $@

.PHONY: docs
docs: $(MERMAID) $(MINISEARCH) $(STEMMER) $(DOCS_VENV)/done ## build the manual as a site in build/site, and check its links
	rm -rf build/pages
	mkdir -p build/pages/mermaid build/pages/search/minisearch build/pages/search/stemmer
	cp -r --parents $(SITE_FILES) build/pages
	cp release/site/site.css release/site/diagrams.js build/pages
	tar -xf $(MERMAID) -C build/pages/mermaid --strip-components=1 package/dist/mermaid.min.js package/LICENSE
	cp $(addprefix release/site/,hits.js ranking.js words.js synonyms.txt) build/pages/search
	tar -xf $(MINISEARCH) -C build/pages/search/minisearch --strip-components=1 package/dist/es/index.js package/LICENSE.txt
	tar -xf $(STEMMER) -C build/pages/search/stemmer --strip-components=1 package/index.js package/license
	$(DOCS_VENV)/bin/mkdocs build --config-file release/site/mkdocs.yml
	@echo 'To read the site, run: python3 -m http.server --bind 127.0.0.1 --directory build/site'

.PHONY: docs-test
docs-test: browser-deps ## build the site, and test it in headless Chromium
	$(MAKE) docs
	$(PY) -m pytest tests/conventions/site_in_browser.py

QUERIES := tests/conventions/queries.txt

.PHONY: docs-search
docs-search: browser-deps ## print the site's first hits for each line of the file QUERIES
	$(MAKE) docs
	$(PY) -m tests.conventions.site_search $(QUERIES)
