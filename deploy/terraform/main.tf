# A Flotilla workspace with its configuration, rules and Alertmanager definition, managed with the AWS provider.
# See docs/operate/deploy.md.
terraform {
  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = "~> 6.46"
    }
  }
}

variable "endpoint" {
  description = "URL of any Flotilla node, or of a load balancer in front of the nodes."
  type        = string
  default     = "http://127.0.0.1:9480"

  # The provider treats an empty endpoint as unset, and calls AWS.
  validation {
    condition     = can(regex("^https?://[^/]", var.endpoint))
    error_message = "The endpoint must be an http:// or https:// URL."
  }
}

variable "region" {
  description = "The cluster's --aws.region."
  type        = string
  default     = "us-east-1"
}

variable "alias" {
  description = "Alias of the workspace."
  type        = string
  default     = "team-a"
}

variable "retention_days" {
  description = "Days for which the workspace keeps samples."
  type        = number
  default     = 30
}

# The provider reads a Flotilla access key from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
provider "aws" {
  region                  = var.region
  skip_metadata_api_check = true

  # Set both. The provider checks its credentials with STS, and without `sts` it sends that request to AWS.
  endpoints {
    amp = var.endpoint
    sts = var.endpoint
  }
}

resource "aws_prometheus_workspace" "this" {
  alias = var.alias

  tags = {
    team = var.alias
  }

  # The provider replaces a workspace whose KMS key differs, which deletes its samples and rules.
  lifecycle {
    prevent_destroy = true
  }
}

resource "aws_prometheus_workspace_configuration" "this" {
  workspace_id             = aws_prometheus_workspace.this.id
  retention_period_in_days = var.retention_days

  limits_per_label_set {
    label_set = {
      env = "dev"
    }

    limits {
      max_series = 100000
    }
  }
}

resource "aws_prometheus_rule_group_namespace" "targets" {
  workspace_id = aws_prometheus_workspace.this.id
  name         = "targets"
  data         = file("${path.module}/rules.yml")
}

resource "aws_prometheus_alert_manager_definition" "this" {
  workspace_id = aws_prometheus_workspace.this.id
  definition   = yamlencode({ alertmanager_config = file("${path.module}/alertmanager.yml") })
}

output "workspace_id" {
  value = aws_prometheus_workspace.this.id
}

output "remote_write_url" {
  value = "${aws_prometheus_workspace.this.prometheus_endpoint}api/v1/remote_write"
}

output "query_url" {
  description = "The URL of a Grafana data source."
  value       = aws_prometheus_workspace.this.prometheus_endpoint
}
