# The site of `make docs`. Its navigation comes from docs/README.md, through the hooks.
site_name: Logeion
site_dir: build/site
strict: true
hooks: [docs/tools/hooks.py]
use_directory_urls: false
exclude_docs: |
  /tools/
  __pycache__/
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
theme:
  name: material
  font: false  # web fonts would come from another host
  features: [content.code.copy, navigation.footer, search.highlight, toc.follow]
extra_css: [site.css]
plugins:
  - search:
      # A dot separates words, so that `grow_topic` finds `Admin.grow_topic`.
      separator: '[\s\-,:;!=\[\](){}"/.]+'
markdown_extensions:
  - mdx_truly_sane_lists: {truly_sane: false}  # lists nest by two spaces, as in a forge
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}
