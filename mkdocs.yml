site_name: polity
site_dir: build/site
use_directory_urls: false
exclude_docs: __pycache__/
theme:
  name: readthedocs
  highlightjs: false # it would be loaded from another host; Pygments highlights the code during the build
extra_css: [site.css, highlight.css]
hooks: [scripts/site/hooks.py]
plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          options:
            heading_level: 3
            members_order: source
            filters: ["!^_"]
            show_root_heading: true
            show_source: false
            docstring_section_style: list
markdown_extensions:
  - toc: { permalink: true }
  - pymdownx.highlight:
      extend_pygments_lang:
        - { name: cron, lang: sh }
        - { name: crontab, lang: sh }
  - pymdownx.superfences
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
nav:
  - Getting started:
      - Overview: index.md
      - getting-started/tutorial.md
      - getting-started/concepts.md
      - getting-started/guarantees.md
      - getting-started/comparison.md
  - Guides:
      - guides/elections.md
      - guides/handlers.md
      - guides/autoscaling.md
      - guides/locks.md
      - guides/jobs.md
      - guides/services.md
      - guides/disk-fence.md
      - guides/fencing.md
      - guides/watching.md
      - guides/library.md
  - Recipes:
      - guides/recipes/virtual-ip.md
      - guides/recipes/postgresql.md
      - guides/recipes/mirror.md
      - guides/recipes/container.md
      - guides/recipes/nfs.md
      - guides/recipes/servers.md
  - Operations:
      - operations/install.md
      - operations/status.md
      - operations/notifications.md
      - operations/http.md
      - operations/maintenance.md
      - operations/upgrading.md
      - operations/nodes.md
      - operations/hooks.md
      - operations/security.md
      - operations/troubleshooting.md
  - Reference:
      - reference/glossary.md
      - reference/cli.md
      - reference/configuration.md
      - reference/json.md
      - reference/api.md
      - reference/services.md
      - reference/storage.md
      - reference/jobs.md
      - reference/locks.md
      - reference/failover.md
      - reference/samples.md
      - reference/cluster.md
      - reference/maintenance.md
      - reference/status.md
      - reference/notifications.md
      - reference/serf-rpc.md
      - reference/compatibility.md
      - changelog.md
      - upgrading-older.md
      - licence.md
  - Internals:
      - internals/protocol.md
      - internals/performance.md
      - internals/developing.md
      - contributing.md
      - tests.md
