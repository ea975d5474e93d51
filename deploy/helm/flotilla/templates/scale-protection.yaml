{{- if and (ne (toString (.Values.scaleProtection).enabled) "false") (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) -}}
{{- /* kubectl scale and autoscalers use the subresource. Helm updates the StatefulSet itself, after its hook has drained the nodes. */ -}}
{{- $name := include "flotilla.globalName" (list . "scale") | replace ":" "." -}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "flotilla.labels" (list . "node") | nindent 4 }}
spec:
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}}
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [statefulsets/scale]
        resourceNames: [{{ include "flotilla.fullname" . }}]
  validations:
    - expression: "!has(object.spec.replicas) || object.spec.replicas == 0 || object.spec.replicas >= {{ int .Values.replicas }}"
      message: This would stop Flotilla nodes without draining them. Lower the value replicas with helm upgrade instead.
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "flotilla.labels" (list . "node") | nindent 4 }}
spec:
  policyName: {{ $name | quote }}
  validationActions: [Deny]
{{- end }}
