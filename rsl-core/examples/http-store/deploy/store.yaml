# Three members of the HTTP store. This has never run on Kubernetes: the tests run the same image by compose.yaml.
#
# It needs the image of the Containerfile, and a secret that the members share:
#   kubectl create secret generic store --from-literal=secret="$(openssl rand -base64 32)"
#   kubectl apply -f store.yaml
#   kubectl wait --for=jsonpath='{.status.phase}'=Running pod/store-0 pod/store-1
#   for pod in store-0 store-1; do kubectl exec $pod -- rsl init data --id $pod; done    # a majority, which the third joins
#   kubectl exec store-0 -- rsl member list data/store-0
#
# Run `rsl init` by hand, and only when the set is new. If an init container ran it, lost volumes would become an empty set that
# acknowledges writes.
#
# To update the pods, change this file, apply it, and run rollout.sh. Applying it alone restarts no pod. If the new build has a higher
# service version, end with `kubectl exec store-0 -- rsl finish-upgrade data/store-0`, after which the earlier one no longer starts.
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
          # so its pods would start on an empty directory each time.
          args: ["$(POD)"]
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: STORE_HOSTS, value: "store-0.store store-1.store store-2.store"}
            - {name: STORE_PROBES, value: "0.0.0.0:9464"}
            - {name: RSL_SECRET_FILE, value: "/etc/store/secret"}
          resources:
            limits: {memory: 512Mi}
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
            # With a subPath, the pod would never see a replaced secret.
            - {name: secret, mountPath: /etc/store, readOnly: true}
      volumes:
        - name: secret
          secret: {secretName: store, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
