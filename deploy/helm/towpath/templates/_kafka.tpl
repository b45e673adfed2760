{{/* TLS and SASL for Kafka. Credentials stay in their Secrets, which workers mount at /etc/towpath-kafka. */}}

{{/* The sources of the projected volume, as a YAML list. Empty if no Secret is needed. */}}
{{- define "towpath.kafkaSecrets" -}}
{{- with (.Values.kafka).tls }}
{{- if and (or .caSecret .clientSecret) (not .enabled) }}
{{- fail "`kafka.tls.caSecret` and `kafka.tls.clientSecret` need `kafka.tls.enabled: true`" }}
{{- end }}
{{- if .caSecret }}
- secret:
    name: {{ quote .caSecret }}
    items: [{ key: {{ .caKey | default "ca.crt" | quote }}, path: ca.pem }]
{{- end }}
{{- if .clientSecret }}
- secret:
    name: {{ quote .clientSecret }}
    items:
      - { key: {{ .clientCertKey | default "tls.crt" | quote }}, path: cert.pem }
      - { key: {{ .clientKeyKey | default "tls.key" | quote }}, path: key.pem }
{{- end }}
{{- end }}
{{- with (.Values.kafka).sasl }}
{{- if .mechanism }}
- secret:
    name: {{ required "set `kafka.sasl.secret` to the Secret with the credentials" .secret | quote }}
    items: [{ key: {{ .secretKey | default (empty .username | ternary "sasl.jaas.config" "password") | quote }}, path: sasl }]
{{- else if or .username .secret }}
{{- fail "`kafka.sasl.username` and `kafka.sasl.secret` need `kafka.sasl.mechanism`" }}
{{- end }}
{{- end }}
{{- end }}

{{/* The settings of one Kafka client, as a YAML map. */}}
{{- define "towpath.kafkaClient" -}}
{{- $tls := (.Values.kafka).tls | default dict }}
{{- $sasl := (.Values.kafka).sasl | default dict }}
{{- if $sasl.mechanism }}
security.protocol: {{ empty $tls.enabled | ternary "SASL_PLAINTEXT" "SASL_SSL" }}
sasl.mechanism: {{ $sasl.mechanism }}
{{- $secret := "${kafka-login:/etc/towpath-kafka:sasl}" }}
{{- if not $sasl.username }}
sasl.jaas.config: {{ quote $secret }}
{{- else if has $sasl.mechanism (list "OAUTHBEARER" "AWS_MSK_IAM") }}
{{- fail (printf "%s takes no `kafka.sasl.username`; put the whole `sasl.jaas.config` into the Secret" $sasl.mechanism) }}
{{- else }}
{{- $module := eq $sasl.mechanism "PLAIN" | ternary "plain.PlainLoginModule" "scram.ScramLoginModule" }}
sasl.jaas.config: {{ printf "org.apache.kafka.common.security.%s required username=%q password=%q;" $module $sasl.username $secret | quote }}
{{- end }}
{{- else if $tls.enabled }}
security.protocol: SSL
{{- end }}
{{- if $tls.caSecret }}
ssl.truststore.type: PEM
ssl.truststore.location: /etc/towpath-kafka/ca.pem
{{- end }}
{{- if $tls.clientSecret }}
ssl.keystore.type: PEM
ssl.keystore.certificate.chain: "${kafka-login:/etc/towpath-kafka:cert.pem}"
ssl.keystore.key: "${kafka-login:/etc/towpath-kafka:key.pem}"
{{- end }}
{{- end }}
