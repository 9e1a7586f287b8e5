# Three members on Kubernetes. doc/install.md has the commands that form the cluster.
#
# Gives each pod the DNS name POD.microcluster.NAMESPACE.svc.cluster.local.
apiVersion: v1
kind: Service
metadata:
  name: microcluster
spec:
  clusterIP: None
  # A pod is ready only with a quorum, and the quorum needs the names.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: microcluster}
  ports:
    - {name: cluster, port: 9000}
---
# The address for clients.
apiVersion: v1
kind: Service
metadata:
  name: microcluster-client
spec:
  selector: {app.kubernetes.io/name: microcluster}
  ports:
    - {name: cluster, port: 9000}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: microcluster
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: microcluster}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: microcluster
spec:
  serviceName: microcluster
  replicas: 3
  # With OrderedReady, the first pod would wait for a quorum that needs the second one.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  minReadySeconds: 5
  selector:
    matchLabels: {app.kubernetes.io/name: microcluster}
  template:
    metadata:
      labels: {app.kubernetes.io/name: microcluster}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Otherwise every start would make the private keys readable for the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: microcluster}
      containers:
        - name: microclusterd
          image: localhost/microclusterd:0.3.0
          env:
            # A subdirectory, because the root of the volume belongs to root.
            - {name: MICROCLUSTERD_STATE_DIR, value: /state/member}
            - {name: MICROCLUSTER_STATE_DIR, value: /state/member}
            # With IPv6, use "[::]:9000" and "[::]:9001".
            - {name: MICROCLUSTERD_LISTEN, value: "0.0.0.0:9000"}
            - {name: MICROCLUSTERD_HEALTH_LISTEN, value: "0.0.0.0:9001"}
          ports:
            - {name: cluster, containerPort: 9000}
            - {name: health, containerPort: 9001}
          startupProbe:
            httpGet: {port: health, path: /livez}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {port: health, path: /livez}
            timeoutSeconds: 5
            failureThreshold: 6
          # Requires a quorum and a recorded address. A member that waits for the others to be upgraded must pass, or
          # the rolling update would never reach them.
          readinessProbe:
            httpGet: {port: health, path: "/readyz?exclude=member,started"}
            periodSeconds: 2
            timeoutSeconds: 3
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: state, mountPath: /state}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
