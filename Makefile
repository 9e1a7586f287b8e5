# `make check` checks an ordinary change. `make verify` runs the same checks as the gate, and changes no file.
# `make fix` formats the code and applies lints.
# `make release` builds the files of a release page: see doc/contributing.md.

.PHONY: check verify fix release

check:
	.ci/check

verify:
	bash .ci/run

fix:
	cargo fmt --all
	cargo clippy --workspace --all-targets --fix --allow-dirty

release:
	packaging/release
