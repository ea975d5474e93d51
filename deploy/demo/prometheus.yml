# The cluster of `make run` scrapes and evaluates what this file says, and reloads it when it changes. See docs/guides/scrape.md.
# `make demo` adds one file to each of these directories.
scrape_config_files: [jobs/*.yml]
rule_files: [rules/*.yml]
