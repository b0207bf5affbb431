# Publishing. "make repository" in docs/reference.md describes the variables.
REPOSITORY ?= build/repository

# Without DEBS, the target builds the checkout's packages, which requires root.
.PHONY: repository
repository: $(if $(KEY),$(if $(DEBS),,image-deps)) ## build a signed apt repository (name the key with KEY=FINGERPRINT)
	$(if $(KEY),,$(error name the signing key: make repository KEY=FINGERPRINT))
	debs=$(if $(DEBS),"$(DEBS)",$$(netns/build)); release/repository "$(KEY)" "$(REPOSITORY)" $$debs
