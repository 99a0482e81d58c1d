# Every recipe that CI or a person needs. `run` and `test` share the build of the profile `quick`. The
# other checks share that of `dev`, and name the workspace in the same way, so that nothing is built twice.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

CARGO = . ci/env.sh && cargo
WORKSPACE = --workspace --all-targets --locked

.PHONY: help deps build man run estimate demo test charts live clients packages images e2e conformance sim model survival fmt lint docs pictures

help: ## Show this list
	@sed -nE 's/^([a-z0-9-]+):.*## (.*)/  make \1\t\2/p' $(MAKEFILE_LIST) | expand -t 24

deps: ## Install what is missing on Debian or Ubuntu
	@ci/deps.sh

build: deps ## Build all binaries and tests
	$(CARGO) build $(WORKSPACE)

man: build ## Write man pages and completions, into target/man and target/completions
	@. ci/env.sh && bins=$${CARGO_TARGET_DIR:-target}/debug && mkdir -p target/completions \
		&& for name in shoal shoal-operator shoal-loadtest; do \
			$$bins/$$name man target/man; \
			for shell in bash zsh fish; do \
				$$bins/$$name completion $$shell >target/completions/$$name.$$shell; \
			done; \
		done

run: ## Build one program, and run a local cluster under gentle load until Ctrl-C
	@ci/deps.sh run
	@. ci/env.sh && cargo build --locked --profile quick -p shoal-node --bin shoal \
		$${ROCKSDB_LIB_DIR:+--no-default-features}
	@. ci/env.sh && deploy/demo/run.sh

# LOG names files or folders. FLAGS="--html estimate.html" passes flags; FLAGS=--help lists them.
estimate: ## Build only the estimate, and run it on your access logs: LOG=/var/log/nginx
	@$(if $(LOG)$(FLAGS),,$(error name your access logs, as in: make estimate LOG=/var/log/nginx))
	@ci/deps.sh estimate >&2 </dev/null
	@$(CARGO) run --locked --profile estimate -p shoal-load --no-default-features -- estimate $(LOG) $(FLAGS)

demo: build ## Kill the leader and a node under load, and judge the result
	@. ci/env.sh && deploy/demo/demo.sh

.PHONY: test-system test-all upgrade soak calibration operator-bench advisories

test: ## Run the cache's unit tests and its main job on real clusters
	@ci/deps.sh run
	$(CARGO) fmt --all --check
	@ci/tests.sh core

# What tests leave to look at is in target/artefacts, whether they pass or not.
test-system: ## Run all checks except those of test; needs root
	@ci/deps.sh http charts clients scripts e2e
	@ci/artefacts.sh begin && trap ci/artefacts.sh EXIT && ci/tests.sh system

test-all: test test-system ## Run test and test-system, as CI does

# RELEASE=commit upgrades from another release, PREVIOUS=file from a built program.
upgrade: deps ## Upgrade a cluster from the last release under load, with purges and site changes
	@ci/upgrade.sh

# FLAGS="--minutes 120 --json" passes flags; `ci/soak.py --help` lists them.
soak: build ## Load a cluster for an hour, and check that memory and descriptors level off
	@. ci/env.sh && ci/soak.py $(FLAGS)

# FLAGS="--machines 100 --json" passes flags; `operator/tests/benchmark/main.py --help` lists them.
operator-bench: build ## Measure the operator with a real API server and 1,000 and 5,000 simulated machines
	@. ci/env.sh && operator/tests/benchmark/main.py $(FLAGS)

calibration: build ## Compare the estimate with replays of three logs on real clusters
	$(CARGO) test --workspace --locked --test integration -- --ignored --nocapture calibration::

advisories: ## Look up the dependencies in the RustSec database; needs the network
	@ci/deny.sh advisories

charts: ## Check the chart, manifests, dashboards and rules
	@ci/deps.sh charts
	@deploy/check.sh

# FAULTS="dead_origin slow_disk" for some; what is left to look at is in target/live.
live: build ## Make every alert fire and every panel show data, before a real Prometheus
	@ci/deps.sh charts
	@. ci/env.sh && deploy/checks/live.sh

.PHONY: dashboards

# MANUAL=1 replaces the manual's picture, RECORDING=target/dashboards/recording draws the last data again.
dashboards: ## Check the dashboards against Grafana's schema, and draw them into target/dashboards; needs root
	@ci/deps.sh http charts
	@. ci/env.sh && deploy/checks/preview/run.sh $(BOARDS)

# ROWS="tokens s3" for some rows; what clients and servers logged is in target/clients.
clients: build ## Run real clients through a cluster, and count what they cost their origins
	@ci/deps.sh clients more-clients
	@. ci/env.sh && deploy/checks/clients.sh $(ROWS)

# VERSION=1.2.3 is the packages' version; PROFILE=release, dev or quick builds faster than dist.
packages: ## Build a Debian package and an archive, into target/packages
	@deploy/platform.sh
	@ci/deps.sh run
	@. ci/env.sh && deploy/packages/build.sh target/packages

# REGISTRY=registry.example.com/team goes before the names; PROFILE is as for packages.
images: ## Build the container images, into target/images
	@deploy/platform.sh
	@ci/deps.sh run
	@. ci/env.sh && deploy/images/build.sh target/images

.PHONY: try-kubernetes publish github-release

# REGISTRY=registry.example.com/team for other clusters than kind, k3s and minikube; FLAGS=--help lists the rest.
try-kubernetes: ## Build the images, install a demo in the current Kubernetes context, and show a hit
	@deploy/platform.sh
	@ci/deps.sh run $${REGISTRY:+push} >&2
	@. ci/env.sh && deploy/try/run.sh $(FLAGS)

# docs/install.md and CONTRIBUTING.md describe both.
PUBLISH_DIR ?= target/publish
publish: ## Push the images and the chart to REGISTRY, and write packages and checksums into target/publish
	@deploy/platform.sh
	@ci/deps.sh run push >&2
	@. ci/env.sh && deploy/publish.sh "$(PUBLISH_DIR)" $(FLAGS)

github-release: ## Attach the files of publish to a new GitHub release of RELEASE_TAG
	@: "$${RELEASE_TAG:?set it to the tag, such as v1.2.3}"
	@cd "$(PUBLISH_DIR)" && sha256sum --check SHA256SUMS \
		&& gh release create "$$RELEASE_TAG" --verify-tag --notes 'CHANGELOG.md lists the changes.' \
			$$([[ $$RELEASE_TAG != *-* ]] || echo --prerelease) SHA256SUMS $$(awk '{ print $$2 }' SHA256SUMS)

# STEPS=upgrade,pool for some steps, KUBECONFIG=file for another cluster; run.sh says the rest.
e2e: deps ## Grow, shrink, upgrade and damage a Kubernetes cluster under load; nothing may fail
	@ci/deps.sh e2e
	@. ci/env.sh && operator/tests/e2e/run.sh

# NODES=3 for more nodes, TEST=id for one test and its messages.
conformance: build ## Run the public HTTP suites against an edge, and judge the result
	@. ci/env.sh && ci/conformance/run.sh
	@. ci/env.sh && ci/conformance/h2spec.sh

# SEEDS=10000 runs more seeds, FROM=1 begins elsewhere, SEED=123 replays one, event by event.
# PROFILE=release simulates about twice as fast, but without openraft's own checks.
SEEDS ?= 300
FROM ?= 1
sim: deps ## Simulate a cluster through faults: SEEDS=10000, or SEED=123 to replay one
	@. ci/env.sh && export SHOAL_SIM_SEEDS=$(SEEDS) SHOAL_SIM_FROM=$(FROM) SHOAL_SIM_SEED=$(SEED) \
		&& cargo test $(if $(PROFILE),--profile $(PROFILE) -p shoal-tier,--workspace) --locked --lib -- --nocapture --exact \
		supernode::sim::tests::seeds_hold

model: deps ## Test the edge against generated origins and sites: SEEDS=5000, or SEED=123 to replay one
	@. ci/env.sh && export SHOAL_MODEL_SEEDS=$(SEEDS) SHOAL_MODEL_FROM=$(FROM) SHOAL_MODEL_SEED=$(SEED) \
		&& cargo test --workspace --locked --test model -- --nocapture every_response

survival: deps ## Test pins under generated outages, restarts, purges and damage: SEEDS=100, or SEED=7 to replay one
	@. ci/env.sh && export SHOAL_MODEL_SURVIVAL_SEEDS=$(SEEDS) SHOAL_MODEL_FROM=$(FROM) SHOAL_MODEL_SEED=$(SEED) \
		&& cargo test --workspace --locked --test model -- --nocapture a_ready_pin_survives

fmt: ## Format the sources
	$(CARGO) fmt --all

lint: deps ## Check form and lints only
	$(CARGO) fmt --all --check
	$(CARGO) clippy $(WORKSPACE) -- -D warnings

docs: deps ## Write the tables of metrics and keys, the figures, the schemas of sites and reports, the CRDs and the chart's schema
	. ci/env.sh && SHOAL_WRITE_DOCS=1 cargo test --workspace --locked --test tidy --test integration documented
	. ci/env.sh && SHOAL_WRITE_CRDS=1 cargo test --workspace --locked --test definitions
	ci/draw-figures.py

# BINARIES=folder takes programs that are already built.
pictures: build ## Take the documents' pictures anew, from a release build in a browser
	. ci/env.sh && PROFILE=release && . deploy/profile.sh && provide_binaries shoal shoal-loadtest \
		&& SHOAL_TEST_BINARIES=$$(realpath "$$binaries") cargo test --workspace --locked --test processes -- --ignored pictures
