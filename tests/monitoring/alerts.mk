PROMTOOL := $(KEEL_CACHE)/promtool

.PHONY: lint-alerts
lint-alerts: image-deps ## Prometheus' alerts: each fires for its cause, and none for a healthy mesh
	tests/monitoring/promtool $(PROMTOOL)
	$(PROMTOOL) check rules debian/monitoring/keel.rules.yml
	$(PROMTOOL) test rules tests/monitoring/alerts.test.yml

.PHONY: quiet
quiet: lab-deps ## an hour of a healthy cluster at 250 ms, in which no alert may fire; not in CI
	tests/monitoring/promtool $(PROMTOOL)
	PROMTOOL=$(PROMTOOL) netns/quiet
