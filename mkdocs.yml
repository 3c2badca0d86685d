# `./run docs` builds this into build/site. Paths are the repository's (see deploy/docs_site.py).
site_name: Solvent
site_dir: build/site
use_directory_urls: false
hooks: [deploy/docs_site.py]

theme:
  name: material
  font: false # web fonts would come from another host
  features: [content.code.copy, navigation.footer, navigation.tabs, search.highlight]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default, primary: teal }
    - { media: "(prefers-color-scheme: dark)", scheme: slate, primary: teal }

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

markdown_extensions:
  - attr_list
  - mkdocs-click
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      toc_depth: 4
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } } # as on GitHub

plugins:
  - search:
      separator: '[\s\-,:!=\[\]()"`/.?]+'

nav:
  - Home: README.md
  - docs/concepts.md
  - Tutorials:
      - docs/tutorials/installation.md
      - docs/tutorials/first-task.md
      - docs/tutorials/fine-tuning.md
      - docs/tutorials/join-a-network.md
      - docs/tutorials/running-a-worker.md
  - Guides:
      - Train:
          - docs/guides/local.md
          - docs/guides/own-loop.md
          - docs/guides/hugging-face.md
          - docs/guides/reinforcement-learning.md
          - docs/guides/continuing.md
          - docs/guides/several-machines.md
          - docs/guides/workloads.md
          - docs/guides/int8.md
          - docs/guides/tolerance.md
          - docs/guides/private-data.md
      - Verify:
          - docs/guides/certificates.md
          - docs/guides/replaying.md
          - docs/guides/browser.md
          - docs/guides/evaluation.md
          - docs/guides/assurance.md
      - Operate:
          - docs/guides/running-a-network.md
          - docs/guides/running-a-node.md
          - docs/guides/running-a-validator.md
          - docs/guides/worker-clusters.md
          - docs/guides/proxies.md
          - docs/guides/upgrading.md
          - docs/guides/governance.md
      - Integrate:
          - docs/guides/explorer.md
          - docs/guides/clients.md
      - docs/guides/troubleshooting.md
  - Design:
      - ARCHITECTURE.md
      - SECURITY.md
      - docs/design/guarantees.md
      - docs/design/origins.md
      - docs/design/exactness.md
      - docs/design/tolerance.md
      - docs/design/disputes.md
      - docs/design/availability.md
      - docs/design/incentives.md
      - docs/design/network.md
      - docs/design/finality.md
  - Reference:
      - docs/reference/python-api.md
      - docs/reference/cli.md
      - docs/reference/models.md
      - docs/reference/trainers.md
      - docs/reference/certificates.md
      - docs/reference/scores.md
      - docs/reference/workers.md
      - docs/reference/nodes.md
      - docs/reference/parameters.md
      - docs/reference/encoding.md
      - docs/reference/versions.md
      - docs/reference/rpc.md
      - docs/reference/glossary.md
      - docs/reference/benchmarks.md
      - Changelog:
          - CHANGELOG.md
          - docs/changelog/0.7.0.md
          - docs/changelog/0.6.1.md
          - docs/changelog/0.6.0.md
          - docs/changelog/0.5.0.md
          - docs/changelog/0.4.0.md
          - docs/changelog/0.2.0.md
          - docs/changelog/0.1.0.md
      - CONTRIBUTING.md
