site_name: polity
site_dir: build/site
use_directory_urls: false
exclude_docs: __pycache__/
theme:
  name: readthedocs
  highlightjs: false # it would be loaded from another host
extra_css: [site.css]
hooks: [scripts/site/hooks.py]
markdown_extensions:
  - toc: { permalink: true }
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
nav:
  - Start:
      - Overview: index.md
      - elections.md
      - tutorial.md
      - concepts.md
      - guarantees.md
      - comparison.md
  - Guides:
      - services.md
      - disk-fence.md
      - jobs.md
      - locks.md
      - running.md
      - failover.md
      - library.md
      - watching.md
      - fencing.md
  - Recipes:
      - recipes/nightly-job.md
      - recipes/floating-address.md
      - recipes/postgresql.md
      - recipes/mirror.md
      - recipes/container.md
      - recipes/nfs.md
      - recipes/servers.md
      - samples.md
  - Running a cluster:
      - operations.md
      - status.md
      - notifications.md
      - http.md
      - maintenance.md
      - upgrading.md
      - snapshots.md
      - nodes.md
      - electorate.md
      - security.md
      - troubleshooting.md
      - errors.md
  - Reference:
      - cli.md
      - configuration.md
      - json.md
      - serf-rpc.md
      - compatibility.md
      - changelog.md
      - licence.md
  - Inside polity:
      - protocol.md
      - performance.md
      - contributing.md
      - developing.md
      - tests.md
