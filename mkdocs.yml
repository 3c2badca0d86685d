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
  - mkdocstrings:
      handlers:
        python:
          options:
            docstring_style: sphinx
            docstring_section_style: list
            filters: ["!^_", "^__init__$"]
            heading_level: 3
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_if_no_docstring: true # fields of named tuples
            show_root_heading: true
            show_signature_annotations: true
            show_source: false

nav:
  - Home: README.md
  - Tutorials:
      - docs/first-task.md
      - docs/join-a-network.md
      - docs/running-a-worker.md
  - How-to guides:
      - Train:
          - docs/hugging-face.md
          - docs/int8.md
          - docs/continuing.md
          - docs/workloads.md
          - docs/tolerance.md
          - docs/private-data.md
          - docs/verifying.md
          - docs/certificates.md
          - docs/evaluation.md
      - Operate:
          - docs/running-a-validator.md
          - docs/running-a-network.md
          - docs/proxies.md
          - docs/reverse-proxy.md
          - docs/syncing.md
          - docs/moving.md
          - docs/upgrading.md
          - docs/governance.md
      - Integrate:
          - docs/explorer.md
          - docs/following.md
          - docs/javascript.md
  - Explanation:
      - ARCHITECTURE.md
      - docs/guarantees.md
      - SECURITY.md
      - docs/substrate.md
      - docs/litepaper.md
      - Verification:
          - docs/exactness.md
          - docs/disputes.md
          - docs/availability.md
          - docs/tolerance-rules.md
      - Economics:
          - docs/incentives.md
          - docs/incentives-reasons.md
          - docs/adversaries.md
      - Consensus:
          - docs/network.md
          - docs/adr/0001-grandpa.md
          - docs/simulation.md
  - Reference:
      - docs/python-api.md
      - docs/cli.md
      - docs/models.md
      - docs/rpc.md
      - docs/signing.md
      - docs/environment.md
      - docs/glossary.md
      - docs/benchmarks.md
      - docs/tolerance-figures.md
      - CHANGELOG.md
      - CONTRIBUTING.md
