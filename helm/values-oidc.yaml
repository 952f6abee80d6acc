# oauth2-proxy in front of the admin port. The topology needs `[http.oidc]` and `http.admin-listen = "0.0.0.0:9401"`.
# Copy this file and set your issuer and host:
#   helm install shop ./helm -f shop.yaml -f values-oidc.yaml
ports:
  admin: 9401
# The proxy is not a sidecar: it cannot start without the issuer, and the workers must not wait for it.
extraObjects:
  - apiVersion: apps/v1
    kind: Deployment
    metadata:
      name: '{{ include "redrive.fullname" . }}-sign-in'
    spec:
      selector:
        matchLabels: &labels
          app.kubernetes.io/name: oauth2-proxy
          app.kubernetes.io/instance: "{{ .Release.Name }}"
      template:
        metadata:
          labels: *labels
        spec:
          automountServiceAccountToken: false
          containers:
            - name: oauth2-proxy
              image: quay.io/oauth2-proxy/oauth2-proxy:v7.15.3
              args:
                - --provider=oidc
                - --oidc-issuer-url=https://login.example.com/realms/shop
                - --redirect-url=https://redrive.example.com/oauth2/callback
                # This is `http.oidc.audience`.
                - --client-id=redrive
                # Some issuers need `groups` for the roles, or `offline_access` for a refresh.
                - --scope=openid email profile
                - --code-challenge-method=S256
                # redrive refuses users without a role.
                - --email-domain=*
                - --pass-authorization-header
                # Keep it below the lifetime of an ID token.
                - --cookie-refresh=2m
                - --cookie-samesite=lax
                # After a sign-in expires, these paths get 401, for which the web UI offers a new sign-in.
                - --api-route=^/(api/|events|session)
                - --http-address=0.0.0.0:4180
                - --upstream=http://{{ include "redrive.fullname" . }}:{{ .Values.ports.admin }}
                # A scan can take 55 s.
                - --upstream-timeout=70s
              envFrom:
                - secretRef:
                    name: redrive-sign-in
              readinessProbe:
                httpGet:
                  path: /ping
                  port: 4180
              resources:
                requests:
                  cpu: 10m
                  memory: 32Mi
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop: [ALL]
                readOnlyRootFilesystem: true
                runAsNonRoot: true
                runAsUser: 65532
                seccompProfile:
                  type: RuntimeDefault
  - apiVersion: v1
    kind: Service
    metadata:
      name: '{{ include "redrive.fullname" . }}-sign-in'
    spec:
      selector: *labels
      ports:
        - name: http
          port: 4180
