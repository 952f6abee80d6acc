{{/* The topology text to mount. Without `topologyOverrides`, it is edited only as text, to preserve line numbers and comments. */}}
{{- define "redrive.topology" -}}
{{- /* Always end with one newline. YAML would otherwise add or drop it, depending on what follows. */ -}}
{{- $text := print (regexReplaceAll `\s+$` .Values.topology "") "\n" -}}
{{- if not (trim $text) -}}
{{- fail "topology: a value is required; hint: pass --set-file topology=shop.toml" -}}
{{- end -}}
{{- $given := fromToml $text -}}
{{- with $given.Error -}}
{{- fail (printf "topology: Helm cannot parse it as TOML: %s; hint: run `redrive check -f FILE` for details" .) -}}
{{- end -}}
{{- with include "redrive.firstNonTable" (list $given "") -}}
{{- fail (printf "topology: `%s` must be a table; hint: run `redrive check -f FILE` for the line to write" .) -}}
{{- end -}}
{{- with .Values.topologyOverrides -}}
{{- with include "redrive.firstNonTable" (list . "") -}}
{{- fail (printf "topologyOverrides.%s: expected a table; hint: nest the keys to change under it, as `KEY: VALUE`; docs/reference/topology.md lists them" .) -}}
{{- end -}}
{{- include "redrive.override" (list $given . "topologyOverrides") -}}
{{- $text = toToml $given -}}
{{- end -}}
{{- $edition := toString ($given.edition | default 1) -}}
{{- if eq $edition "1" -}}
{{- fail "topology: `edition = 2` is required; hint: in a new file, write `edition = 2` as the first line; a running deployment must first follow the upgrade step in docs/guide/upgrade.md, whose settings keep its idempotency keys and behaviour" -}}
{{- else if ne $edition "2" -}}
{{- fail "topology: this version of the chart reads only edition 2; hint: write `edition = 2`, or upgrade the chart" -}}
{{- end -}}
{{- $workers := dig "defaults" "workers" dict $given -}}
{{- if and .Values.staticMembership (not (or (hasKey $workers "static-membership") (hasKey $workers "static_membership"))) -}}
{{- $head := `(?m)^([ \t]*\[defaults\.workers\][^\n]*)$` -}}
{{- if regexMatch $head $text -}}
{{- $text = regexReplaceAll $head $text "${1}\nstatic-membership = true" -}}
{{- else if hasKey ($given.defaults | default dict) "workers" -}}
{{- fail "staticMembership: `defaults.workers` in the topology has no `[defaults.workers]` header, so the chart cannot add the key; hint: set `static-membership` in the topology" -}}
{{- else -}}
{{- $text = printf "%s\n[defaults.workers]\nstatic-membership = true\n" $text -}}
{{- end -}}
{{- end -}}
{{- $text -}}
{{- end -}}

{{/*
The path of the first value that the templates read as a table, and that is none. Takes a list of a table and the prefix of its paths.
The pattern names those tables. redrive checks all others itself.
*/}}
{{- define "redrive.firstNonTable" -}}
{{- $found := "" -}}
{{- range $key, $value := first . -}}
{{- $path := print (last $) (ternary (quote $key) $key (contains "." $key)) -}}
{{- if and (not $found) (regexMatch `^(http|pipeline|(defaults|pipeline\.([^."]+|"[^"]+"))(\.workers)?)$` $path) -}}
{{- if kindIs "map" $value -}}
{{- $found = include "redrive.firstNonTable" (list $value (print $path ".")) -}}
{{- else -}}
{{- $found = $path -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $found -}}
{{- end -}}

{{/* Converts a topology duration to seconds, rounded up. Empty if the value comes from outside the file or has an unknown unit. */}}
{{- define "redrive.seconds" -}}
{{- $text := ternary (toString . | trim | lower | trimPrefix "+") "" (kindIs "string" .) -}}
{{- if hasPrefix "p" $text -}}
{{- $text = trimPrefix "p" $text | replace "t" "" -}}
{{- end -}}
{{- $units := dict `w|wks?|weeks?` 604800 `d|days?` 86400 `h|hrs?|hours?` 3600 `m|mins?|minutes?` 60 `s|secs?|seconds?` 1 `ms|msecs?|millis?|milliseconds?` 0.001 `[uµ]s|[uµ]secs?|micros?|microseconds?` 0.000001 `ns|nsecs?|nanos?|nanoseconds?` 0.000000001 -}}
{{- $part := `[0-9]+(\.[0-9]+)?\s*[a-zµ]+,?\s*` -}}
{{- $known := regexMatch (printf "^(%s)+$" $part) $text -}}
{{- $sum := 0.0 -}}
{{- range regexFindAll $part $text -1 -}}
{{- $unit := regexFind "[a-zµ]+" . -}}
{{- $length := 0 -}}
{{- range $names, $seconds := $units -}}
{{- if regexMatch (printf "^(%s)$" $names) $unit -}}
{{- $length = $seconds -}}
{{- end -}}
{{- end -}}
{{- $known = and $known $length -}}
{{- $sum = addf $sum (mulf (regexFind "[0-9.]+" .) $length) -}}
{{- end -}}
{{- if $known -}}
{{- ceil $sum | int64 -}}
{{- end -}}
{{- end -}}

{{/* The `timeout` of a pipeline's handler. Takes a list of the topology and the pipeline. */}}
{{- define "redrive.timeout" -}}
{{- $timeout := "30s" -}}
{{- $inherited := "" -}}
{{- range $table := list (first . | dig "defaults" dict) (last .) -}}
{{- if kindIs "map" $table.handler -}}
{{- range $kind, $handler := $table.handler -}}
{{- if ne $kind $inherited -}}
{{- $timeout = "30s" -}}
{{- end -}}
{{- if kindIs "map" $handler -}}
{{- $timeout = dig "timeout" $timeout $handler -}}
{{- end -}}
{{- $inherited = $kind -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $timeout -}}
{{- end -}}

{{/* The grace period. The defaults match redrive's. Requests to unreachable brokers can take 20 s more. */}}
{{- define "redrive.gracePeriod" -}}
{{- $topology := include "redrive.topology" . | fromToml -}}
{{- $given := int64 .Values.terminationGracePeriodSeconds -}}
{{- $needed := 0 -}}
{{- range $name, $pipeline := $topology.pipeline -}}
{{- $sum := 0 -}}
{{- range $key, $default := dict "drain" "" "transaction-timeout" "10s" -}}
{{- $value := $default -}}
{{- range $workers := list (dig "defaults" "workers" dict $topology) (dig "workers" dict $pipeline) -}}
{{- $value = dig $key (dig (replace "-" "_" $key) $value $workers) $workers -}}
{{- end -}}
{{- if and (kindIs "string" $value) (not $value) -}}
{{- $timeout := include "redrive.timeout" (list $topology $pipeline) | include "redrive.seconds" -}}
{{- if not (or $timeout $given) -}}
{{- fail (printf "terminationGracePeriodSeconds: `pipeline.%s.handler.http.timeout` in the topology is not a duration that the chart can parse; hint: write it like \"20s\", or set terminationGracePeriodSeconds" $name) -}}
{{- end -}}
{{- $value = printf "%ds" (max 35 (add (atoi $timeout) 5)) -}}
{{- end -}}
{{- $seconds := include "redrive.seconds" $value -}}
{{- if not (or $seconds $given) -}}
{{- fail (printf "terminationGracePeriodSeconds: `pipeline.%s.workers.%s` in the topology is not a duration that the chart can parse; hint: write it like \"20s\", or set terminationGracePeriodSeconds" $name $key) -}}
{{- end -}}
{{- $sum = add $sum (atoi $seconds) -}}
{{- end -}}
{{- $needed = max $needed $sum -}}
{{- end -}}
{{- if and $given (lt $given $needed) -}}
{{- fail (printf "terminationGracePeriodSeconds: %d is less than `drain` plus `transaction-timeout` in the topology (%d s); hint: set it to 0 to derive it from the topology" $given $needed) -}}
{{- end -}}
{{- $given | default (add $needed 20) -}}
{{- end -}}
