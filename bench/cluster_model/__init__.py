"""Generates a Kubernetes site of any size: an API server and its scrape targets, on loopback addresses.

`model.Site` describes the site, `serving.serving` runs it, `monitors` configures its scrapers, and `public` reads rules and dashboards.
"""
