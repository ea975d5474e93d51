{{/*
What the values aws, backup and cold add to a node, as JSON: settings by section, the Secret keys of variables by name, and volumes by name.
A volume is mounted at /etc/flotilla/NAME.
*/}}
{{- define "flotilla.cloud" -}}
{{- $settings := dict -}}
{{- $variables := dict -}}
{{- $volumes := dict -}}
{{- $awsToken := dict "projected" (dict "sources" (list (dict "serviceAccountToken" (dict "audience" "sts.amazonaws.com" "path" "token")))) -}}

{{- with .Values.aws -}}
{{- $aws := dict "credentials" .credentials -}}
{{- if eq .credentials "keys" -}}
{{- $secret := required "aws.existingSecret is required for keys" .existingSecret -}}
{{- $_ := set $variables "FLOTILLA_AWS__ACCESS_KEY" (dict "name" $secret "key" "access-key") -}}
{{- $_ := set $variables "FLOTILLA_AWS__SECRET_KEY" (dict "name" $secret "key" "secret-key") -}}
{{- else if eq .credentials "profile" -}}
{{- $_ := set $volumes "aws" (dict "secret" (dict "secretName" (required "aws.existingSecret is required for profile" .existingSecret))) -}}
{{- $_ := merge $aws (dict "credentials_file" "/etc/flotilla/aws/credentials" "profile" (.profile | default "default")) -}}
{{- else if eq .credentials "web-identity" -}}
{{- $_ := set $volumes "aws" $awsToken -}}
{{- $_ := merge $aws (dict "role_arn" (required "aws.roleArn is required for web-identity" .roleArn) "web_identity_token_file" "/etc/flotilla/aws/token") -}}
{{- end -}}
{{- if .credentials -}}
{{- $_ := set $settings "aws" $aws -}}
{{- else if or .existingSecret .profile .roleArn .snsAllow -}}
{{- fail "aws.credentials is required with the other values under aws" -}}
{{- end -}}
{{- with .snsAllow }}{{ $_ := set $settings "sns" (dict "allow" .) }}{{ end -}}
{{- end -}}

{{- range $name := list "backup" "cold" -}}
{{- with get $.Values $name -}}
{{- $store := dict -}}
{{- $prefix := printf "FLOTILLA_%s__" (upper $name) -}}
{{- $token := printf "/etc/flotilla/%s/token" $name -}}
{{- if .virtualHosted }}{{ $_ := set $store "virtual_hosted" true }}{{ end -}}
{{- with .sseKmsKey }}{{ $_ := set $store "sse_kms_key" . }}{{ end -}}
{{- if hasPrefix "gs://" (.url | default "") -}}
{{- $secret := required (printf "%s.existingSecret is required for gs://" $name) .existingSecret -}}
{{- $_ := set $volumes $name (dict "secret" (dict "secretName" $secret)) -}}
{{- $_ := set $store "gcs_key_file" (printf "/etc/flotilla/%s/key.json" $name) -}}
{{- else if hasPrefix "az://" (.url | default "") -}}
{{- $azure := .azure | default dict -}}
{{- $_ := set $store "azure_account" (required (printf "%s.azure.account is required for az://" $name) $azure.account) -}}
{{- if eq (empty .existingSecret) (empty $azure.clientId) -}}
{{- fail (printf "set exactly one of %s.existingSecret and %s.azure.clientId" $name $name) -}}
{{- else if .existingSecret -}}
{{- $_ := set $variables (print $prefix "AZURE_KEY") (dict "name" .existingSecret "key" "account-key") -}}
{{- else -}}
{{- $source := dict "serviceAccountToken" (dict "audience" "api://AzureADTokenExchange" "path" "token") -}}
{{- $_ := set $volumes $name (dict "projected" (dict "sources" (list $source))) -}}
{{- $_ := merge $store (dict "azure_token_file" $token "azure_client_id" $azure.clientId) -}}
{{- $_ := set $store "azure_tenant_id" (required (printf "%s.azure.tenantId is required with clientId" $name) $azure.tenantId) -}}
{{- end -}}
{{- else -}}
{{- if and .url .existingSecret -}}
{{- $_ := set $variables (print $prefix "ACCESS_KEY") (dict "name" .existingSecret "key" "access-key") -}}
{{- $_ := set $variables (print $prefix "SECRET_KEY") (dict "name" .existingSecret "key" "secret-key") -}}
{{- end -}}
{{- if and .roleArn (not .existingClaim) -}}
{{- $_ := set $volumes $name $awsToken -}}
{{- if .url }}{{ $_ := merge $store (dict "role_arn" .roleArn "web_identity_token_file" $token) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- with $store }}{{ $_ := set $settings $name . }}{{ end -}}
{{- end -}}
{{- end -}}

{{- dict "settings" $settings "variables" $variables "volumes" $volumes | toJson -}}
{{- end -}}
