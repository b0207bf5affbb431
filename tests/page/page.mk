# The status page in a real browser. pytest collects in_browser.py only if the file is named, so the
# other tests do not need Chromium.

INSTALL_BROWSER := netns/deps chromium fonts-dejavu-core $$(command -v npm >/dev/null || echo npm)

.PHONY: browser-deps
browser-deps: image-venv
	@$(INSTALL_BROWSER)

.PHONY: page-test
page-test: browser-deps ## test the status page in headless Chromium
	$(PY) -m pytest tests/page/in_browser.py

.PHONY: screenshot
screenshot: browser-deps ## draw the manual's pictures of the status and its page again
	$(PY) -m tests.page.screenshot docs/page.png
	$(PY) -m tests.conventions.terminal_picture docs/status.svg
