# Three members of the HTTP store. This has never run on Kubernetes: rehearse.sh tests what it relies on.
#
# It needs the image of the Containerfile, and a certificate that the members share:
#   openssl req -x509 -newkey rsa:2048 -nodes -days 365 -subj /CN=store -keyout tls.key -out tls.crt
#   kubectl create secret generic store-tls --from-file=tls.key --from-file=tls.crt \
#       --from-literal=thumbprints="$(openssl x509 -in tls.crt -noout -fingerprint -sha256 | tr -d : | cut -d= -f2)"
#   kubectl apply -f store.yaml
#   for pod in store-0 store-1 store-2; do kubectl exec $pod -- rsl init data/$pod; done  # Only once, for a new set
#   kubectl exec store-0 -- sh -c 'rsl member list data/store-0 --tls-thumbprints "$STORE_THUMBPRINTS"'
#
# To update the pods, change this file, apply it, and run rollout.sh. Applying it alone restarts no pod.
#
# `replicas` does not change the members of the set: see docs/ADMINISTRATION.md.
apiVersion: v1
kind: Service
metadata:
  name: store
spec:
  clusterIP: None
  # No member is ready before it has reached the others by name.
  publishNotReadyAddresses: true
  selector: {app: store}
  ports:
    - {name: packets, port: 4100}
    - {name: learn, port: 4101}
---
apiVersion: v1
kind: Service
metadata:
  name: store-clients
spec:
  selector: {app: store}
  ports:
    - {name: http, port: 80, targetPort: 8000}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: store
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: store}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: store
spec:
  serviceName: store
  replicas: 3
  # The first member is not ready without a second one.
  podManagementPolicy: Parallel
  # A rolling update ignores the disruption budget, and may delete a working pod while another one is down. That would remove the
  # majority. rollout.sh replaces a pod only while the set can spare it.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {app: store}
  template:
    metadata:
      labels: {app: store}
    spec:
      terminationGracePeriodSeconds: 30
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: store}
      containers:
        - name: store
          image: http-store:1
          # The member id names its directory. A StatefulSet keeps the name of a pod together with its volume. A Deployment does not,
          # so its pods would begin an empty set each time.
          args: ["$(POD)"]
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: STORE_THUMBPRINTS
              valueFrom: {secretKeyRef: {name: store-tls, key: thumbprints}}
            - {name: STORE_HOSTS, value: "store-0.store store-1.store store-2.store"}
            - {name: STORE_PROBES, value: "0.0.0.0:9464"}
            - {name: RSL_TLS_CERTS, value: "dir:/etc/rsl/certs"}
            - {name: RSL_ADMIN, value: "socket"}
            # The library does not see a container's memory limit. Small open writes can use 25 times what they count here.
            - {name: RSL_QUEUE_LIMIT, value: "16MiB"}
          ports:
            - {name: http, containerPort: 8000}
            - {name: probes, containerPort: 9464}
          livenessProbe:
            httpGet: {path: /healthz, port: probes}
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
            periodSeconds: 2
            timeoutSeconds: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/store}
            - {name: certificates, mountPath: /etc/rsl/certs, readOnly: true}
      volumes:
        - name: certificates
          secret: {secretName: store-tls, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
