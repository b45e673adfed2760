{{/* The shell scripts that take and restore backups. */}}

{{- define "towpath.backupScript" -}}
{{- $own := .Values.backups -}}
export KCCTL_CONFIG=/tmp/kcctl
cd /backups
# Not through the Service, which keeps an unreachable node for a while. Any node forwards to the leader.
for ordinal in {{ until (int .Values.nodes.replicas) | join " " }}; do
  node={{ .Release.Name }}-node-$ordinal.{{ include "towpath.domain" . }}:7083
  {{- if eq (include "towpath.security" . | fromYaml).clients "tls" }}
  kcctl --quiet config set-context node --cluster "grpcs://$node" \
    --ca-cert /etc/towpath-security/ca.pem --client-cert /etc/towpath-security/cert.pem
  {{- else }}
  kcctl --quiet config set-context node --cluster "grpc://$node"
  {{- end }}
  if kcctl cluster backup "{{ .Release.Name }}-$(date -u +%Y%m%dT%H%M%SZ).backup"; then
    ls -r {{ .Release.Name }}-????????T??????Z.backup | tail -n +{{ $own.keep | default 14 | add1 }} | xargs -r rm -v
    exit
  fi
done
echo "error: no node returned a backup" >&2
exit 1
{{- end }}

{{/* Part of the node's start script. Only the first node may restore, and only before it has state. */}}
{{- define "towpath.restoreScript" -}}
# An export succeeds only if the node has state. Files alone may be left from a restore that failed.
has_state() {
  rm -f /var/lib/towpath/state-check
  towpath-control-plane --export-backup /var/lib/towpath/state-check 2>/dev/null && rm /var/lib/towpath/state-check
}
if [ "$ordinal" = 0 ] && ! has_state; then
  set -- "$@" --restore {{ empty .volume | ternary "/var/lib/towpath" "/restore" }}/{{ .file }}{{ if .stopped }} --restore-stopped{{ end }}
fi
{{- end }}
