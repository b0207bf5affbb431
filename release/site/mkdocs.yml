# `make docs` uses this file. hooks.py takes the navigation from docs/index.md.
site_name: keel
docs_dir: ../../build/pages
site_dir: ../../build/site
use_directory_urls: false
hooks: [hooks.py]
extra_css: [site.css]

strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false # The theme's fonts would come from another host.
  features: [navigation.footer, search.highlight, toc.follow]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: material/weather-night, name: Use dark colors}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: {icon: material/weather-sunny, name: Use light colors}

# The plugin lists the sections, and the theme shows the hits. ranking.js does the search.
plugins: [search]

markdown_extensions:
  - footnotes
  - sane_lists
  - toc:
      permalink: true
      # These are GitHub's anchors.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}
  - pymdownx.escapeall
  - pymdownx.superfences:
      custom_fences:
        - {name: mermaid, class: diagram, format: !!python/name:pymdownx.superfences.fence_div_format ""}
        # A block of `text` is a diagram or keel's output, which site.css does not wrap.
        - {name: text, class: sample, format: !!python/name:pymdownx.superfences.fence_code_format ""}
