{{/*
What the values aws and backup add to a node, as JSON: settings by section, the Secret keys of variables by name, and volumes by name.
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

{{- with .Values.backup -}}
{{- $backup := dict -}}
{{- if .virtualHosted }}{{ $_ := set $backup "virtual_hosted" true }}{{ end -}}
{{- with .sseKmsKey }}{{ $_ := set $backup "sse_kms_key" . }}{{ end -}}
{{- if hasPrefix "gs://" .url -}}
{{- $_ := set $volumes "backup" (dict "secret" (dict "secretName" (required "backup.existingSecret is required for gs://" .existingSecret))) -}}
{{- $_ := set $backup "gcs_key_file" "/etc/flotilla/backup/key.json" -}}
{{- else if hasPrefix "az://" .url -}}
{{- $azure := .azure | default dict -}}
{{- $_ := set $backup "azure_account" (required "backup.azure.account is required for az://" $azure.account) -}}
{{- if eq (empty .existingSecret) (empty $azure.clientId) -}}
{{- fail "set exactly one of backup.existingSecret and backup.azure.clientId" -}}
{{- else if .existingSecret -}}
{{- $_ := set $variables "FLOTILLA_BACKUP__AZURE_KEY" (dict "name" .existingSecret "key" "account-key") -}}
{{- else -}}
{{- $token := dict "serviceAccountToken" (dict "audience" "api://AzureADTokenExchange" "path" "token") -}}
{{- $_ := set $volumes "backup" (dict "projected" (dict "sources" (list $token))) -}}
{{- $_ := merge $backup (dict "azure_token_file" "/etc/flotilla/backup/token" "azure_client_id" $azure.clientId) -}}
{{- $_ := set $backup "azure_tenant_id" (required "backup.azure.tenantId is required with clientId" $azure.tenantId) -}}
{{- end -}}
{{- else -}}
{{- if and .url .existingSecret -}}
{{- $_ := set $variables "FLOTILLA_BACKUP__ACCESS_KEY" (dict "name" .existingSecret "key" "access-key") -}}
{{- $_ := set $variables "FLOTILLA_BACKUP__SECRET_KEY" (dict "name" .existingSecret "key" "secret-key") -}}
{{- end -}}
{{- if and .roleArn (not .existingClaim) -}}
{{- $_ := set $volumes "backup" $awsToken -}}
{{- if .url }}{{ $_ := merge $backup (dict "role_arn" .roleArn "web_identity_token_file" "/etc/flotilla/backup/token") }}{{ end -}}
{{- end -}}
{{- end -}}
{{- with $backup }}{{ $_ := set $settings "backup" . }}{{ end -}}
{{- end -}}

{{- dict "settings" $settings "variables" $variables "volumes" $volumes | toJson -}}
{{- end -}}
