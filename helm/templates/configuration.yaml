{{ include "redrive.configuration" (dict "root" . "component" "worker") }}
