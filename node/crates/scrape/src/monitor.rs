//! Translates the objects of the Prometheus Operator into jobs and rule files.
