# Valid objects that use most fields of their kinds. mutants.py derives mutants.jsonl from them.

apiVersion: v1
kind: Pod
metadata:
  name: containers
  labels: {app: shop}
  annotations: {controller.kubernetes.io/pod-deletion-cost: "5"}
  finalizers: [shop.example/drain]
spec:
  activeDeadlineSeconds: 600
  terminationGracePeriodSeconds: 20
  serviceAccountName: shop
  initContainers:
    - {name: setup, image: "setup:1", terminationMessagePolicy: FallbackToLogsOnError}
    - name: proxy
      image: "proxy:1"
      restartPolicy: Always
      startupProbe: {grpc: {port: 9000}, terminationGracePeriodSeconds: 5}
      lifecycle: {preStop: {sleep: {seconds: 5}}}
  containers:
    - name: web
      image: "web:1"
      imagePullPolicy: Never
      ports:
        - {name: http, containerPort: 8080, hostPort: 80, protocol: TCP}
        - {name: dns, containerPort: 53, protocol: UDP}
      env:
        - {name: MODE, value: live}
        - {name: NODE, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: spec.nodeName}}}
        - {name: APP, valueFrom: {fieldRef: {fieldPath: "metadata.labels['app']"}}}
        - {name: CPUS, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1m}}}
        - {name: HEAP, valueFrom: {resourceFieldRef: {resource: requests.memory, divisor: 1Mi}}}
        - {name: THEME, valueFrom: {configMapKeyRef: {name: shop, key: theme}}}
        - {name: TOKEN, valueFrom: {secretKeyRef: {name: shop, key: token}}}
      envFrom: [{prefix: SHOP_, configMapRef: {name: shop}}, {secretRef: {name: shop}}]
      resources:
        requests: {cpu: 100m, memory: 64Mi, shop.example/card: "1"}
        limits: {cpu: "1", memory: 128Mi, shop.example/card: "1", hugepages-2Mi: 4Mi}
        claims: [{name: card, request: main}]
      resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]
      livenessProbe:
        httpGet: {path: /live, port: http, scheme: HTTPS, httpHeaders: [{name: X-Probe, value: live}]}
        initialDelaySeconds: 3
        successThreshold: 1
      readinessProbe:
        {tcpSocket: {port: 8080}, periodSeconds: 5, timeoutSeconds: 2, successThreshold: 2, failureThreshold: 2}
      lifecycle: {postStart: {exec: {command: [warm]}}, preStop: {httpGet: {port: 8080}}}
      securityContext:
        runAsUser: 1000
        runAsGroup: 1000
        privileged: false
        allowPrivilegeEscalation: false
        procMount: Default
        capabilities: {add: [NET_BIND_SERVICE], drop: [ALL]}
        seccompProfile: {type: Localhost, localhostProfile: web.json}
        appArmorProfile: {type: Localhost, localhostProfile: web}
  ephemeralContainers:
    - {name: debug, image: "shell:1", targetContainerName: web}
  resourceClaims: [{name: card, resourceClaimName: card}, {name: spare, resourceClaimTemplateName: spare}]
status:
  phase: Running
  qosClass: Burstable
  conditions: [{type: shop.example/warm, status: "True", observedGeneration: 1}]
  hostIP: 10.0.0.1
  hostIPs: [{ip: 10.0.0.1}]
  podIP: 10.1.0.2
  podIPs: [{ip: 10.1.0.2}, {ip: "fd00::2"}]
  nominatedNodeName: node-1
  observedGeneration: 1
  resourceClaimStatuses: [{name: spare, resourceClaimName: spare-1}]
---
apiVersion: v1
kind: Pod
metadata: {name: gated, labels: {app: shop}}
spec:
  containers: [{name: web, image: "web:1"}]
  schedulingGates: [{name: shop.example/queue}, {name: shop.example/quota}]
  nodeSelector: {pool: shop}
  tolerations:
    - {key: dedicated, operator: Equal, value: shop, effect: NoSchedule}
    - {key: shop.example/drain, operator: Exists, effect: NoExecute, tolerationSeconds: 60}
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions: [{key: zone, operator: In, values: [east]}, {key: disk, operator: Exists}]
            matchFields: [{key: metadata.name, operator: NotIn, values: [node-1]}]
      preferredDuringSchedulingIgnoredDuringExecution:
        - {weight: 10, preference: {matchExpressions: [{key: cores, operator: Gt, values: ["4"]}]}}
---
apiVersion: v1
kind: Pod
metadata: {name: windows}
spec:
  os: {name: windows}
  hostNetwork: true
  nodeName: node-1
  restartPolicy: Never
  securityContext: {windowsOptions: {hostProcess: true, runAsUserName: 'SHOP\clerk', gmsaCredentialSpecName: shop}}
  containers: [{name: agent, image: "agent:1", ports: [{containerPort: 9100, hostPort: 9100}]}]
status:
  containerStatuses:
    - {name: agent, image: "agent:1", imageID: a, ready: false, restartCount: 0, state: {terminated: {exitCode: 1}}}
---
apiVersion: v1
kind: PodTemplate
metadata: {name: volumes}
template:
  metadata: {labels: {app: shop}, annotations: {shop.example/owner: sales}}
  spec:
    containers:
      - name: web
        image: "web:1"
        securityContext: {privileged: true, seccompProfile: {type: RuntimeDefault}}
        volumeMounts:
          - {name: cache, mountPath: /cache, subPath: web, readOnly: true, recursiveReadOnly: Enabled}
          - {name: host, mountPath: /host, subPathExpr: $(NODE), mountPropagation: Bidirectional}
        volumeDevices: [{name: data, devicePath: /dev/data}]
    volumes:
      - {name: cache, emptyDir: {medium: Memory, sizeLimit: 1Gi}}
      - {name: host, hostPath: {path: /var/log, type: Directory}}
      - {name: data, persistentVolumeClaim: {claimName: data}}
      - {name: theme, configMap: {name: shop, defaultMode: 256, items: [{key: theme, path: theme.css, mode: 256}]}}
      - {name: tls, secret: {secretName: tls, defaultMode: 256}}
      - {name: share, nfs: {server: files.example, path: /shop}}
      - {name: vault, csi: {driver: vault.example, nodePublishSecretRef: {name: vault}}}
      - name: about
        downwardAPI:
          defaultMode: 256
          items:
            - {path: labels, fieldRef: {fieldPath: metadata.labels}, mode: 256}
            - {path: cpus, resourceFieldRef: {containerName: web, resource: limits.cpu}}
      - name: all
        projected:
          defaultMode: 256
          sources:
            - serviceAccountToken: {path: token, expirationSeconds: 3600}
            - configMap: {name: shop, items: [{key: ca, path: ca.crt}]}
            - secret: {name: tls, items: [{key: key, path: tls.key}]}
            - downwardAPI: {items: [{path: name, fieldRef: {fieldPath: metadata.name}}]}
      - name: scratch
        ephemeral:
          volumeClaimTemplate:
            metadata: {labels: {app: shop}}
            spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  minReadySeconds: 5
  progressDeadlineSeconds: 60
  revisionHistoryLimit: 2
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0, maxUnavailable: 50%}}
  selector: {matchLabels: {app: shop}, matchExpressions: [{key: tier, operator: In, values: [web]}]}
  template:
    metadata: {labels: {app: shop, tier: web}}
    spec:
      containers: [{name: web, image: "web:1", resources: {requests: {cpu: 500m}}}]
      resources: {requests: {cpu: "1"}, limits: {cpu: "2", memory: 1Gi}}
      os: {name: linux}
      hostname: web
      subdomain: shop
      hostUsers: false
      shareProcessNamespace: true
      priorityClassName: shop
      preemptionPolicy: Never
      runtimeClassName: sandbox
      imagePullSecrets: [{name: registry}]
      readinessGates: [{conditionType: shop.example/warm}]
      hostAliases: [{ip: 10.0.0.9, hostnames: [db.example]}]
      dnsPolicy: None
      dnsConfig: {nameservers: [10.0.0.10], searches: [shop.example], options: [{name: ndots, value: "2"}]}
      securityContext:
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        supplementalGroups: [2000]
        supplementalGroupsPolicy: Strict
        seLinuxChangePolicy: Recursive
        sysctls: [{name: net.core.somaxconn, value: "1024"}]
        appArmorProfile: {type: RuntimeDefault}
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: zone
              labelSelector: {matchLabels: {app: cache}}
              namespaces: [shop]
              matchLabelKeys: [release]
              mismatchLabelKeys: [tenant]
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 50, podAffinityTerm: {topologyKey: node, namespaceSelector: {matchLabels: {team: shop}}}}
      topologySpreadConstraints:
        - maxSkew: 1
          minDomains: 2
          topologyKey: zone
          whenUnsatisfiable: DoNotSchedule
          nodeAffinityPolicy: Honor
          nodeTaintsPolicy: Ignore
          labelSelector: {matchLabels: {app: shop}}
          matchLabelKeys: [release]
        - {maxSkew: 2, topologyKey: node, whenUnsatisfiable: ScheduleAnyway}
status:
  {replicas: 2, updatedReplicas: 2, readyReplicas: 2, availableReplicas: 1, unavailableReplicas: 1, collisionCount: 1,
   observedGeneration: 1}
---
apiVersion: apps/v1
kind: Deployment
metadata: {generateName: recreate-}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: shop}}
  template: {metadata: {labels: {app: shop}}, spec: {containers: [{name: web, image: "web:1"}], hostPID: true}}
---
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: web}
spec:
  replicas: 2
  minReadySeconds: 5
  selector: {matchLabels: {app: shop}}
  template: {metadata: {labels: {app: shop}}, spec: {containers: [{name: web, image: "web:1"}]}}
status: {replicas: 2, fullyLabeledReplicas: 2, readyReplicas: 2, availableReplicas: 1, observedGeneration: 1}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: web}
spec:
  replicas: 2
  minReadySeconds: 5
  selector: {app: shop}
  template: {metadata: {labels: {app: shop}}, spec: {containers: [{name: web, image: "web:1"}]}}
status: {replicas: 2, fullyLabeledReplicas: 2, readyReplicas: 2, availableReplicas: 1, observedGeneration: 1}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  minReadySeconds: 5
  revisionHistoryLimit: 2
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  selector: {matchLabels: {app: shop}}
  template: {metadata: {labels: {app: shop}}, spec: {containers: [{name: agent, image: "agent:1"}], hostIPC: true}}
status:
  {currentNumberScheduled: 2, numberMisscheduled: 1, desiredNumberScheduled: 2, numberReady: 2, numberAvailable: 1,
   numberUnavailable: 1, updatedNumberScheduled: 2, collisionCount: 1, observedGeneration: 1}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 2
  serviceName: db
  minReadySeconds: 5
  revisionHistoryLimit: 2
  podManagementPolicy: Parallel
  ordinals: {start: 1}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 1}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Retain}
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec: {containers: [{name: db, image: "db:1", volumeMounts: [{name: data, mountPath: /data}]}]}
  volumeClaimTemplates:
    - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
status:
  {replicas: 2, readyReplicas: 2, currentReplicas: 1, updatedReplicas: 1, availableReplicas: 1, collisionCount: 1,
   observedGeneration: 1}
---
apiVersion: batch/v1
kind: Job
metadata: {name: indexed}
spec:
  completionMode: Indexed
  completions: 4
  parallelism: 2
  backoffLimitPerIndex: 1
  maxFailedIndexes: 2
  activeDeadlineSeconds: 600
  ttlSecondsAfterFinished: 60
  podReplacementPolicy: Failed
  managedBy: shop.example/queue
  podFailurePolicy:
    rules:
      - {action: FailIndex, onExitCodes: {containerName: work, operator: In, values: [1, 42]}}
      - {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}
  successPolicy: {rules: [{succeededIndexes: "0,2-3", succeededCount: 2}]}
  template: {spec: {restartPolicy: Never, containers: [{name: work, image: "work:1"}]}}
status:
  startTime: "2026-01-01T10:00:00Z"
  active: 2
  ready: 1
  succeeded: 1
  failed: 1
  terminating: 1
  completedIndexes: 0-1
  failedIndexes: "3"
  uncountedTerminatedPods: {succeeded: [a], failed: [b]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: suspended}
spec:
  suspend: true
  backoffLimit: 2
  manualSelector: true
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}, annotations: {shop.example/owner: sales}}
    spec: {restartPolicy: OnFailure, nodeSelector: {pool: shop}, containers: [{name: work, image: "work:1"}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: complete}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: work, image: "work:1"}]}}}
status:
  startTime: "2026-01-01T10:00:00Z"
  completionTime: "2026-01-01T11:00:00Z"
  succeeded: 1
  conditions: [{type: SuccessCriteriaMet, status: "True"}, {type: Complete, status: "True"}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: failed}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: work, image: "work:1"}]}}}
status:
  startTime: "2026-01-01T12:00:00Z"
  failed: 7
  conditions: [{type: FailureTarget, status: "True"}, {type: Failed, status: "True"}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report}
spec:
  schedule: 5 1-6/2 * jan,JUL mon
  timeZone: Europe/Paris
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 60
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 1
  jobTemplate:
    metadata: {labels: {app: shop}}
    spec: {template: {spec: {restartPolicy: Never, containers: [{name: work, image: "work:1"}]}}}
---
apiVersion: v1
kind: Service
metadata: {name: public}
spec:
  type: LoadBalancer
  selector: {app: shop}
  ports:
    - {name: http, port: 80, targetPort: http, nodePort: 30080, appProtocol: http}
    - {name: dns, port: 53, targetPort: 5353, protocol: UDP}
  externalIPs: [192.0.2.1]
  externalTrafficPolicy: Local
  internalTrafficPolicy: Local
  loadBalancerClass: shop.example/edge
  loadBalancerSourceRanges: [192.0.2.0/24]
  allocateLoadBalancerNodePorts: true
  sessionAffinity: ClientIP
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 60}}
  trafficDistribution: PreferClose
status:
  loadBalancer: {ingress: [{ip: 192.0.2.2, ipMode: VIP}, {hostname: shop.example}]}
---
apiVersion: v1
kind: Service
metadata: {name: internal}
spec:
  type: ClusterIP
  clusterIP: 10.96.0.20
  clusterIPs: [10.96.0.20]
  ipFamilies: [IPv4]
  ipFamilyPolicy: SingleStack
  ports: [{port: 80}]
---
apiVersion: v1
kind: Service
metadata: {name: headless}
spec: {clusterIP: None, selector: {app: shop}}
---
apiVersion: v1
kind: Service
metadata: {name: alias}
spec: {type: ExternalName, externalName: db.example}
---
apiVersion: v1
kind: Endpoints
metadata: {name: db}
subsets: [{addresses: [{ip: 10.1.0.2, hostname: db, nodeName: node-1}], ports: [{name: sql, port: 5432}]}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: db}
addressType: IPv4
endpoints: [{addresses: [10.1.0.2], hostname: db, nodeName: node-1, hints: {forZones: [{name: east}]}}]
ports: [{name: sql, port: 5432, protocol: TCP, appProtocol: postgresql}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec:
  ingressClassName: edge
  defaultBackend: {resource: {apiGroup: shop.example, kind: Bucket, name: pages}}
  tls: [{hosts: [shop.example], secretName: tls}]
  rules:
    - host: "*.shop.example"
      http:
        paths:
          - {path: /api, pathType: Prefix, backend: {service: {name: api, port: {number: 80}}}}
          - {path: /web, pathType: ImplementationSpecific, backend: {service: {name: web, port: {name: http}}}}
status:
  loadBalancer: {ingress: [{ip: 192.0.2.2}, {hostname: shop.example}]}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: edge}
spec:
  controller: shop.example/edge
  parameters: {apiGroup: shop.example, kind: Edge, name: main, scope: Namespace, namespace: shop}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: shop}
spec:
  podSelector: {matchLabels: {app: shop}}
  policyTypes: [Ingress, Egress]
  ingress: [{from: [{namespaceSelector: {matchLabels: {team: shop}}}], ports: [{port: http}]}]
  egress:
    - to: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}}]
      ports: [{protocol: UDP, port: 5000, endPort: 6000}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: bound}
spec:
  accessModes: [ReadWriteOncePod]
  volumeMode: Block
  volumeName: data
  storageClassName: fast
  volumeAttributesClassName: gold
  selector: {matchLabels: {app: shop}}
  resources: {requests: {storage: 2Gi}}
  dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: nightly}
status:
  phase: Bound
  accessModes: [ReadWriteOncePod]
  capacity: {storage: 2Gi}
  allocatedResources: {storage: 2Gi}
  allocatedResourceStatuses: {storage: NodeResizePending}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: pending}
spec:
  accessModes: [ReadWriteOnce, ReadOnlyMany]
  resources: {requests: {storage: 1Gi}}
  dataSourceRef: {kind: PersistentVolumeClaim, name: bound}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: local}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  storageClassName: fast
  volumeMode: Filesystem
  persistentVolumeReclaimPolicy: Delete
  local: {path: /mnt/data}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: node, operator: In, values: [node-1]}]}]}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: csi}
spec:
  accessModes: [ReadWriteMany]
  capacity: {storage: 1Gi}
  volumeAttributesClassName: gold
  csi: {driver: disks.example, volumeHandle: disk-1, nodePublishSecretRef: {name: disks, namespace: shop}}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: fast}
provisioner: disks.example
parameters: {tier: fast}
allowedTopologies: [{matchLabelExpressions: [{key: zone, values: [east]}]}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  minReplicas: 2
  maxReplicas: 5
  metrics:
    - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 70}}}
    - type: ContainerResource
      containerResource: {name: memory, container: web, target: {type: AverageValue, averageValue: 1Gi}}
    - {type: Pods, pods: {metric: {name: carts}, target: {type: AverageValue, averageValue: "10"}}}
    - type: Object
      object:
        describedObject: {apiVersion: networking.k8s.io/v1, kind: Ingress, name: shop}
        metric: {name: hits}
        target: {type: Value, value: "100"}
    - type: External
      external: {metric: {name: queue, selector: {matchLabels: {app: shop}}}, target: {type: Value, value: "30"}}
  behavior:
    scaleDown:
      {stabilizationWindowSeconds: 60, selectPolicy: Min, policies: [{type: Pods, value: 1, periodSeconds: 60}]}
status: {currentReplicas: 2, desiredReplicas: 3}
---
apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
metadata: {name: db}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: db}
  minReplicas: 2
  maxReplicas: 5
  targetCPUUtilizationPercentage: 70
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {minAvailable: 50%, selector: {matchLabels: {app: shop}}, unhealthyPodEvictionPolicy: AlwaysAllow}
status:
  disruptionsAllowed: 1
  currentHealthy: 2
  desiredHealthy: 1
  expectedPods: 2
  conditions:
    - {type: DisruptionAllowed, status: "True", reason: SufficientPods, lastTransitionTime: "2026-01-01T10:00:00Z"}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: db}
spec: {maxUnavailable: 1}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: reader}
rules: [{apiGroups: [apps], resources: [deployments], resourceNames: [web], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: monitor}
rules: [{nonResourceURLs: [/metrics], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}
subjects: [{kind: ServiceAccount, name: shop}, {apiGroup: rbac.authorization.k8s.io, kind: User, name: clerk}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: monitor}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: monitor}
subjects: [{kind: ServiceAccount, name: shop, namespace: shop}, {kind: Group, name: clerks}]
