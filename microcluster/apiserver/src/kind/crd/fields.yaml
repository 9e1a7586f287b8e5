# Schema keywords of built-in types that types.txt lacks, by group, type and field.
# `$` stands for the type itself. Defaults that depend on other fields are in store/kinds/defaults.rs.

admissionregistration.k8s.io/v1:
  MatchResources: {matchPolicy: {default: Equivalent}, namespaceSelector: {default: {}}, objectSelector: {default: {}}}
  MutatingAdmissionPolicyBindingSpec: {$: {required: [policyName]}}
  MutatingAdmissionPolicySpec: {failurePolicy: &failure {default: Fail, enum: [Fail, Ignore]}}
  MutatingWebhook:
    $: {required: [name, admissionReviewVersions, sideEffects]}
    failurePolicy: *failure
    matchPolicy: &match {default: Equivalent, enum: [Equivalent, Exact]}
    namespaceSelector: {default: {}}
    objectSelector: {default: {}}
    reinvocationPolicy: {default: Never, enum: [IfNeeded, Never]}
    sideEffects: &effects {enum: [None, NoneOnDryRun]}
    timeoutSeconds: {default: 10, minimum: 1, maximum: 30}
  ParamKind: {$: {required: [apiVersion, kind]}}
  ParamRef: {parameterNotFoundAction: {enum: [Allow, Deny]}}
  Rule: {scope: {default: "*", enum: ["*", Cluster, Namespaced]}}
  ServiceReference: {port: {default: 443, minimum: 1, maximum: 65535}}
  ValidatingAdmissionPolicyBindingSpec: {$: {required: [policyName, validationActions]}}
  ValidatingAdmissionPolicySpec: {failurePolicy: *failure}
  ValidatingWebhook:
    $: {required: [name, admissionReviewVersions, sideEffects]}
    failurePolicy: *failure
    matchPolicy: *match
    namespaceSelector: {default: {}}
    objectSelector: {default: {}}
    sideEffects: *effects
    timeoutSeconds: {default: 10, minimum: 1, maximum: 30}

apiextensions.k8s.io/v1:
  CustomResourceConversion: {webhook: {x-kubernetes-preserve-unknown-fields: true}}
  CustomResourceDefinition: {$: {required: [spec]}}
  CustomResourceDefinitionSpec:
    $: {required: [group, scope, names, versions]}
    names: {required: [plural, kind]}
    scope: {enum: [Cluster, Namespaced]}
    versions: {minItems: 1}
  CustomResourceDefinitionVersion: {$: {required: [name, served, storage]}}
  CustomResourceValidation: {openAPIV3Schema: {x-kubernetes-preserve-unknown-fields: true}}

apiregistration.k8s.io/v1:
  ServiceReference: {port: {default: 443, minimum: 1, maximum: 65535}}

apps/v1:
  DaemonSetSpec: {$: {required: [selector]}, revisionHistoryLimit: {default: 10}}
  DaemonSetUpdateStrategy: {type: {default: RollingUpdate, enum: [OnDelete, RollingUpdate]}}
  DeploymentSpec:
    $: {required: [selector]}
    progressDeadlineSeconds: {default: 600}
    replicas: {default: 1}
    revisionHistoryLimit: {default: 10}
  DeploymentStrategy: {type: {default: RollingUpdate, enum: [Recreate, RollingUpdate]}}
  ReplicaSetSpec: {$: {required: [selector]}, replicas: {default: 1}}
  RollingUpdateStatefulSetStrategy: {maxUnavailable: {default: 1}, partition: {default: 0}}
  StatefulSetPersistentVolumeClaimRetentionPolicy: {whenDeleted: {default: Retain}, whenScaled: {default: Retain}}
  StatefulSetSpec:
    $: {required: [selector]}
    persistentVolumeClaimRetentionPolicy: {default: {}}
    podManagementPolicy: {default: OrderedReady, enum: [OrderedReady, Parallel]}
    replicas: {default: 1}
    revisionHistoryLimit: {default: 10}
    updateStrategy: {default: {rollingUpdate: {}}}
    volumeClaimTemplates:
      items:
        properties: {apiVersion: {type: string, default: v1}, kind: {type: string, default: PersistentVolumeClaim}}
  StatefulSetUpdateStrategy: {type: {default: RollingUpdate, enum: [OnDelete, RollingUpdate]}}

autoscaling/v1:
  CrossVersionObjectReference: {$: {required: [kind, name]}}
  HorizontalPodAutoscalerSpec:
    $: {required: [maxReplicas]}
    maxReplicas: {minimum: 1}
    minReplicas: {default: 1}
    targetCPUUtilizationPercentage: {minimum: 1}

autoscaling/v2:
  CrossVersionObjectReference: {$: {required: [kind, name]}}
  HorizontalPodAutoscalerSpec:
    $: {required: [maxReplicas]}
    maxReplicas: {minimum: 1}
    metrics: {default: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 80}}}]}
    minReplicas: {default: 1}

batch/v1:
  CronJobSpec:
    $: {required: [schedule]}
    concurrencyPolicy: {default: Allow, enum: [Allow, Forbid, Replace]}
    failedJobsHistoryLimit: {default: 1}
    successfulJobsHistoryLimit: {default: 3}
    suspend: {default: false}
  JobSpec: {backoffLimit: {minimum: 0}, completions: {minimum: 0}, parallelism: {minimum: 0}}
  PodFailurePolicyOnPodConditionsPattern: {status: {default: "True"}}

certificates.k8s.io/v1:
  CertificateSigningRequestSpec: {$: {required: [request, signerName]}}
  PodCertificateRequestSpec:
    $: {required: [signerName, podName, podUID, serviceAccountName, serviceAccountUID, nodeName, nodeUID]}
    maxExpirationSeconds: {default: 86400, minimum: 3600, maximum: 7862400}

coordination.k8s.io/v1:
  Lease: {$: {description: "A time-limited lock, used for leader election"}, spec: {description: The lease}}
  LeaseSpec:
    acquireTime: {description: When the holder acquired the lease}
    holderIdentity: {description: The identity of the current holder}
    leaseDurationSeconds: {description: How long candidates wait after renewTime, minimum: 1}
    leaseTransitions: {description: The number of times the holder has changed, minimum: 0}
    preferredHolder: {description: The candidate that should get the lease next}
    renewTime: {description: When the holder last renewed the lease}
    strategy: {description: The strategy for coordinated leader election}

discovery.k8s.io/v1:
  EndpointPort: {name: {default: ""}, protocol: &protocol {default: TCP, enum: [SCTP, TCP, UDP]}}
  EndpointSlice: {$: {required: [addressType]}, addressType: {enum: [FQDN, IPv4, IPv6]}}

events.k8s.io/v1:
  Event:
    $: &event {description: A report about an object. It is deleted an hour after its last change}
    action: &action {description: The action that was taken}
    eventTime: &first {description: When the event first occurred}
    note: &message {description: A human-readable description}
    reason: &reason {description: "A short, machine-readable reason"}
    regarding: &regarding {description: The object that the event is about}
    related: &related {description: A related object}
    reportingController: &reporter {description: The controller that reported the event}
    reportingInstance: &instance {description: The controller instance that reported the event}
    series: &series {description: Repetitions of the event}
    type: &severity {description: Normal or Warning}

meta.k8s.io/v1:
  LabelSelectorRequirement: {$: {required: [key, operator]}, operator: {enum: [DoesNotExist, Exists, In, NotIn]}}

networking.k8s.io/v1:
  HTTPIngressPath: {$: {required: [pathType]}, pathType: {enum: [Exact, ImplementationSpecific, Prefix]}}
  IngressClassParametersReference: {scope: {default: Cluster}}
  NetworkPolicyPort: {protocol: *protocol}

node.k8s.io/v1:
  RuntimeClass: {$: {required: [handler]}}

rbac.authorization.k8s.io/v1:
  ClusterRoleBinding: {$: {required: [roleRef]}, roleRef: {properties: {kind: {enum: [ClusterRole]}}}}
  PolicyRule:
    $:
      required: [verbs]
      x-kubernetes-validations:
        - {rule: has(self.resources) || has(self.nonResourceURLs), message: a rule needs resources or nonResourceURLs}
        - rule: "!has(self.resources) || has(self.apiGroups)"
          message: resources need their apiGroups; "" is the group of core kinds
  RoleBinding: {$: {required: [roleRef]}}
  RoleRef:
    $: {required: [kind, name]}
    apiGroup: {default: rbac.authorization.k8s.io}
    kind: {enum: [Role, ClusterRole]}
  Subject: {$: {required: [kind, name]}, kind: {enum: [User, Group, ServiceAccount]}}

resource.k8s.io/v1:
  DeviceSubRequest: &devices
    $: {required: [deviceClassName]}
    allocationMode: {default: ExactCount, enum: [All, ExactCount]}
    count: {minimum: 1}
  DeviceToleration: {operator: {default: Equal}}
  ExactDeviceRequest: *devices

scheduling.k8s.io/v1:
  PriorityClass: {preemptionPolicy: {default: PreemptLowerPriority}}

storage.k8s.io/v1:
  CSIDriverSpec:
    attachRequired: {default: true}
    fsGroupPolicy: {default: ReadWriteOnceWithFSType}
    podInfoOnMount: {default: false}
    requiresRepublish: {default: false}
    seLinuxMount: {default: false}
    storageCapacity: {default: false}
    volumeLifecycleModes: {default: [Persistent]}
  StorageClass:
    $: {required: [provisioner]}
    reclaimPolicy: {default: Delete, enum: [Delete, Retain]}
    volumeBindingMode: {default: Immediate, enum: [Immediate, WaitForFirstConsumer]}

v1:
  AzureDiskVolumeSource:
    {cachingMode: {default: ReadWrite}, fsType: {default: ext4}, kind: {default: Shared}, readOnly: {default: false}}
  ConfigMap:
    $: {description: Configuration data for applications}
    binaryData: {description: Base64-encoded values by key}
    data: {description: String values by key}
    immutable: &immutable {description: Whether the data is immutable. To change it you must recreate the object}
  ConfigMapVolumeSource: &files {defaultMode: {default: 420}}
  Container: &container
    $: {required: [name]}
    imagePullPolicy: {enum: [Always, IfNotPresent, Never]}
    terminationMessagePath: {default: /dev/termination-log}
    terminationMessagePolicy: {default: File}
  ContainerPort:
    {$: {required: [containerPort]}, containerPort: &port {minimum: 1, maximum: 65535}, protocol: *protocol}
  DownwardAPIVolumeSource: *files
  EndpointPort: {$: {required: [port]}, port: *port, protocol: *protocol}
  EnvVar: {$: {required: [name]}}
  EphemeralContainerCommon: *container
  Event:
    $: *event
    action: *action
    count: {description: "The number of occurrences, in legacy events"}
    eventTime: *first
    firstTimestamp: {description: "The first occurrence, in legacy events"}
    involvedObject: *regarding
    lastTimestamp: {description: "The last occurrence, in legacy events"}
    message: *message
    reason: *reason
    related: *related
    reportingComponent: *reporter
    reportingInstance: *instance
    series: *series
    source: {description: "The reporting component, in legacy events"}
    type: *severity
  GRPCAction: {service: {default: ""}}
  HTTPGetAction: {path: {default: /}, scheme: {default: HTTP}}
  HostPathVolumeSource: {type: {default: ""}}
  ISCSIPersistentVolumeSource: &iscsi {iscsiInterface: {default: default}}
  ISCSIVolumeSource: *iscsi
  Namespace:
    $: {description: A scope for names. Deleting it deletes all its objects}
    spec: {description: The finalizers that deletion waits for}
    status: {description: The state of the namespace}
  NamespaceSpec:
    {finalizers: {description: The server removes kubernetes when no objects are left, default: [kubernetes]}}
  NamespaceStatus: {phase: {description: "Active, or Terminating while it is being deleted", default: Active}}
  ObjectFieldSelector: {apiVersion: {default: v1}}
  ObjectReference:
    apiVersion: {description: The API group and version of the object}
    fieldPath: {description: "A part of the object, such as spec.disks[0]"}
    resourceVersion: {description: The resource version of the object}
  PersistentVolumeClaimSpec: {$: {required: [accessModes]}, volumeMode: {default: Filesystem}}
  PersistentVolumeClaimStatus: {phase: {default: Pending}}
  PersistentVolumeSpec:
    $: {required: [accessModes, capacity]}
    persistentVolumeReclaimPolicy: {default: Retain}
    volumeMode: {default: Filesystem}
  PersistentVolumeStatus: {phase: {default: Pending}}
  Pod: {spec: {properties: {enableServiceLinks: {default: true}}}}
  PodSpec:
    $: {required: [containers]}
    dnsPolicy: {default: ClusterFirst}
    restartPolicy: {default: Always, enum: [Always, Never, OnFailure]}
    schedulerName: {default: default-scheduler}
    securityContext: {default: {}}
    terminationGracePeriodSeconds: {default: 30}
  PodStatus: {phase: {default: Pending}}
  Probe:
    failureThreshold: {default: 3}
    periodSeconds: {default: 10}
    successThreshold: {default: 1}
    timeoutSeconds: {default: 1}
  ProjectedVolumeSource: *files
  RBDPersistentVolumeSource: &rbd {keyring: {default: /etc/ceph/keyring}, pool: {default: rbd}, user: {default: admin}}
  RBDVolumeSource: *rbd
  ReplicationControllerSpec: {$: {required: [template]}, replicas: {default: 1}}
  ResourceFieldSelector: {divisor: {default: "0"}}
  Secret:
    $: {description: "Passwords, tokens and keys"}
    data: {description: Base64-encoded values by key}
    immutable: *immutable
    stringData: {description: "Write-only string values by key, which the server merges into data"}
    type: {description: The type of the secret. Types other than Opaque may require certain keys, default: Opaque}
  SecretVolumeSource: *files
  ServiceAccount:
    $: {description: An identity for an application that uses the API}
    automountServiceAccountToken: {description: Whether pods get a token mounted automatically}
    imagePullSecrets: {description: Secrets for pulling container images}
    secrets: {description: Secrets that the account may use}
  ServiceAccountTokenProjection: {expirationSeconds: {default: 3600}}
  ServicePort: {$: {required: [port]}, port: *port, protocol: *protocol}
  ServiceSpec:
    sessionAffinity: {default: None, enum: [ClientIP, None]}
    type: {default: ClusterIP, enum: [ClusterIP, ExternalName, LoadBalancer, NodePort]}
  Volume: {$: {required: [name]}}
  VolumeMount: {$: {required: [name, mountPath]}}
