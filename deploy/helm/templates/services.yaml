apiVersion: v1
kind: Service
metadata:
  name: {{ include "chickadee.name" . }}
  {{- include "chickadee.metadata" . | nindent 2 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "chickadee.selector" . | nindent 4 }}
  ports:
    {{- include "chickadee.clientPorts" . | trim | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "chickadee.name" . }}-nodes
  {{- include "chickadee.metadata" . | nindent 2 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  # These names are the seeds, and no node is ready before the nodes have found each other.
  publishNotReadyAddresses: true
  selector:
    {{- include "chickadee.selector" . | nindent 4 }}
  ports:
    - {name: peer, port: 7401, targetPort: peer, protocol: UDP}
    - {name: admin, port: 9400, targetPort: admin}
