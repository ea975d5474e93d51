"""Generates the targets of scrape_mutations.py."""
