# Pods, their templates and their scheduling.

v1.Pod:
  metadata: [object-metadata, {fields: {annotations: pod-annotations}}]
  spec.containers.*.image: &image {rule: value == value.trim(), message: must not have leading or trailing whitespace}
  spec.initContainers.*.image: *image
  spec.ephemeralContainers: {when: operation == 'create', forbidden: cannot be set on create}
  spec.volumes.*.projected.sources.*.serviceAccountToken:
    {when: "!has(self.spec.serviceAccountName)", forbidden: requires a serviceAccountName}
  spec.nodeName:
    when: operation == 'create' && has(self.spec.schedulingGates)
    forbidden: cannot be set until all schedulingGates have been cleared

v1.Pod update:
  spec:
    - when: operation == 'update'
      fields:
        activeDeadlineSeconds:
          - {required: true, message: cannot be removed}
          - {rule: value <= oldValue, message: must be less than or equal to previous value}
        terminationGracePeriodSeconds:
          {rule: oldValue < 0 && value == 1, message: can only change from a negative value to 1}
        schedulingGates:
          rule: value.all(gate, gate in oldSelf.spec.?schedulingGates.orValue([]))
          message: gates can only be removed
        tolerations:
          rule: >-
            oldValue.all(old, self.spec.?tolerations.orValue([]).exists(new, new.?key == old.?key
              && new.?operator == old.?operator && new.?value == old.?value && new.?effect == old.?effect))
          message: existing tolerations cannot be removed or modified, except for tolerationSeconds
    - when: operation == 'update' && !has(oldValue.schedulingGates)
      immutable: [
        activeDeadlineSeconds, containers.*.image, initContainers.*.image, schedulingGates,
        terminationGracePeriodSeconds, tolerations]
      reason: Forbidden
      message: &fixed >-
        pod updates may not change fields other than the images, activeDeadlineSeconds, schedulingGates,
        terminationGracePeriodSeconds, tolerations, and the node selection of a pod with scheduling gates
    # A queue controller narrows down where a gated pod may run.
    - when: operation == 'update' && has(oldValue.schedulingGates)
      immutable: [
        activeDeadlineSeconds, containers.*.image, initContainers.*.image, schedulingGates,
        terminationGracePeriodSeconds, tolerations, nodeSelector, affinity.nodeAffinity]
      reason: Forbidden
      message: *fixed
      fields:
        nodeSelector:
          rule: oldValue.all(name, label, self.spec.?nodeSelector[?name] == optional.of(label))
          message: &additions only additions are allowed
        affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms:
          - {required: true, message: *additions}
          - rule: >-
              value.size() == oldValue.size() && oldValue.all(index, old,
                old.?matchExpressions.orValue([]).all(at, one, value[index].?matchExpressions[?at] == optional.of(one))
                && old.?matchFields.orValue([]).all(at, one, value[index].?matchFields[?at] == optional.of(one)))
            message: *additions
    - when: operation == 'ephemeralcontainers'
      fields:
        ephemeralContainers:
          rule: oldValue.all(old, old in self.spec.?ephemeralContainers.orValue([]))
          reason: Forbidden
          message: existing ephemeral containers may not be changed or removed
  status.qosClass: {when: operation == 'status' && oldValue != value, is: immutable}
  status.containerStatuses:
    rule: >-
      self.spec.restartPolicy != 'Never' || self.spec.containers.exists(one, has(one.restartPolicy))
      || value.all(new, has(new.state.terminated)
        || !oldValue.exists(old, old.name == new.name && has(old.state.terminated)))
    reason: Forbidden
    message: a terminated container cannot run again when `restartPolicy` is 'Never'

pod-annotations:
  each:
    - when: key == 'controller.kubernetes.io/pod-deletion-cost'
      pattern: "^(0|-[0-9]{1,10}|[1-9][0-9]{0,9})$"
      message: must be a 32-bit integer
    - when: key.startsWith('container.apparmor.security.beta.kubernetes.io/')
      rule: value in ['', 'runtime/default', 'unconfined'] || value.startsWith('localhost/')
      message: must be runtime/default, unconfined or localhost/PROFILE

v1.PodTemplate: {metadata: object-metadata}

v1.PodTemplateSpec:
  metadata: [template-metadata, {fields: {annotations: pod-annotations}}]
  spec: required
  spec.ephemeralContainers: {forbidden: not allowed in a pod template}

# What a container needs from its pod.
container-in-pod:
  fields:
    volumeMounts.*.name: &volume
      rule: >-
        self.?volumes.orValue([]).exists(volume, volume.name == value)
        || object.?spec.?volumeClaimTemplates.orValue([]).exists(claim, claim.?metadata.?name == optional.of(value))
      message: the pod has no such volume
    volumeDevices.*.name:
      - *volume
      - rule: >-
          self.volumes.all(one, one.name != value || has(one.persistentVolumeClaim) || has(one.ephemeral))
          || object.?spec.?volumeClaimTemplates.orValue([]).exists(claim, claim.?metadata.?name == optional.of(value))
        message: a device needs a persistentVolumeClaim or an ephemeral volume
    resources.claims.*.name:
      rule: self.?resourceClaims.orValue([]).exists(claim, claim.name == value)
      message: must be one of the names in resourceClaims
    resizePolicy.*.restartPolicy:
      rule: value == 'NotRequired' || self.restartPolicy != 'Never'
      message: must be 'NotRequired' when `restartPolicy` is 'Never'
    lifecycle.postStart.sleep.seconds: &sleep
      {rule: value <= self.terminationGracePeriodSeconds, message: must not exceed terminationGracePeriodSeconds}
    lifecycle.preStop.sleep.seconds: *sleep
    securityContext:
      - shared-security-context
      - fields:
          allowPrivilegeEscalation: linux-only
          capabilities: linux-only
          privileged: linux-only
          procMount:
            - linux-only
            - rule: value != 'Unmasked' || !self.?hostUsers.orValue(true)
              message: Unmasked requires `hostUsers` to be false
          readOnlyRootFilesystem: linux-only

linux-only: {when: self.os.name == 'windows', forbidden: cannot be set for a windows pod}
host-namespace: {when: self.hostUsers == false, forbidden: cannot be set when `hostUsers` is false}

# The fields that the security contexts of pods and of containers both have.
shared-security-context:
  fields:
    appArmorProfile: linux-only
    runAsGroup: linux-only
    runAsUser: linux-only
    seLinuxOptions: linux-only
    seccompProfile: linux-only
    windowsOptions: {when: self.os.name == 'linux', forbidden: cannot be set for a linux pod}
    windowsOptions.hostProcess: {rule: "!value || has(self.hostNetwork)", message: requires hostNetwork}

v1.PodSpec:
  containers: {unique: [name], each: container-in-pod}
  # Kubernetes accepts any value in an init container.
  containers.*.restartPolicy: {enum: [Always, Never, OnFailure]}
  containers.*.ports.*:
    - rule: "!has(self.hostNetwork) || value.hostPort == value.containerPort"
      message: hostPort must match containerPort when `hostNetwork` is true
    - when: has(value.hostPort)
      rule: >-
        self.containers.map(one, one.?ports.orValue([]).filter(port, port.?hostPort == value.?hostPort
          && port.protocol == value.protocol && port.?hostIP == value.?hostIP).size()).sum() == 1
      reason: Duplicate
      message: another port has the same hostPort
  containers.*.resources.limits.*:
    rule: "!quantity(value).isGreaterThan(quantity(self.resources.limits[key]))"
    message: must be less than or equal to the limit of the pod
  initContainers: {unique: [name], each: container-in-pod}
  initContainers.*:
    when: value.?restartPolicy.orValue('') != 'Always'
    fields:
      lifecycle: &sidecar {forbidden: may not be set for init containers without restartPolicy=Always}
      livenessProbe: *sidecar
      readinessProbe: *sidecar
      startupProbe: *sidecar
  initContainers.*.name: &other-name
    rule: self.containers.all(one, one.name != value)
    reason: Duplicate
    message: another container has this name
  ephemeralContainers: {unique: [name], each: container-in-pod}
  ephemeralContainers.*.name:
    - *other-name
    - rule: self.initContainers.all(one, one.name != value)
      reason: Duplicate
      message: another container has this name
  ephemeralContainers.*.targetContainerName:
    rule: (self.containers + self.?initContainers.orValue([])).exists(one, one.name == value)
    message: the pod has no such container
  volumes: {unique: [name]}
  activeDeadlineSeconds: {minimum: 1, maximum: 2147483647}
  dnsPolicy: {enum: [ClusterFirst, ClusterFirstWithHostNet, Default, None]}
  dnsConfig: &custom-dns {when: self.dnsPolicy == 'None', required: true, message: when `dnsPolicy` is None}
  dnsConfig.nameservers: *custom-dns
  hostAliases.*.ip: ip
  hostAliases.*.hostnames.*: dns-name
  hostIPC: [linux-only, host-namespace]
  hostNetwork: host-namespace
  hostPID: [linux-only, host-namespace]
  hostUsers: linux-only
  # A stateful set overwrites these two.
  hostname: &host {when: "object.?kind.orValue('') != 'StatefulSet'", is: dns-label}
  subdomain: *host
  nodeName: dns-name
  nodeSelector: labels
  os.name: {enum: [linux, windows]}
  overhead: {each: non-negative, keys: resource-name}
  preemptionPolicy: {enum: [Never, PreemptLowerPriority]}
  priorityClassName: dns-name
  readinessGates.*.conditionType: qualified-name
  resourceClaims: {unique: [name]}
  resources: linux-only
  resources.claims: {forbidden: cannot be set for the whole pod}
  resources.limits: &pod-level
    keys: {pattern: "^(cpu$|memory$|hugepages-)", message: "must be cpu, memory or hugepages-SIZE"}
  resources.requests: *pod-level
  resources.requests.*:
    # The margin is for the rounding errors of the sum.
    rule: >-
      quantity(value).asApproximateFloat() * 1.000001 >= self.containers.map(one,
        quantity(one.?resources.?requests[?key].orValue('0')).asApproximateFloat()).sum()
    message: must be greater than or equal to the sum of the containers' requests
  runtimeClassName: dns-name
  schedulingGates: {unique: [name]}
  schedulingGates.*.name: qualified-name
  securityContext:
    - shared-security-context
    - fields:
        fsGroup: linux-only
        fsGroupChangePolicy: linux-only
        seLinuxChangePolicy: linux-only
        supplementalGroups: linux-only
        supplementalGroupsPolicy: linux-only
        sysctls: linux-only
  serviceAccountName: dns-name
  shareProcessNamespace:
    - linux-only
    - {rule: "!value || !has(self.hostPID)", message: cannot be enabled together with hostPID}
  topologySpreadConstraints: {unique: [topologyKey, whenUnsatisfiable]}

v1.PodSecurityContext:
  fsGroup: user-id
  fsGroupChangePolicy: {enum: [Always, OnRootMismatch]}
  runAsGroup: user-id
  runAsUser: user-id
  seLinuxChangePolicy: {enum: [MountOption, Recursive]}
  supplementalGroups.*: user-id
  supplementalGroupsPolicy: {enum: [Merge, Strict]}
  sysctls: {unique: [name]}
  sysctls.*.name:
    maxSize: 253
    pattern: "^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$"
    message: must be the name of a kernel parameter, such as net.core.somaxconn

v1.PodDNSConfig:
  nameservers: {maxSize: 3, each: ip}
  options.*.name: required
  searches: {maxSize: 32}
  searches.*:
    rule: "value.size() <= (value.endsWith('.') ? 254 : 253)"
    pattern: '^(\.|(_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?\.)*_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?\.?)$'
    message: must be a domain of at most 253 lowercase characters

v1.PodResourceClaim:
  $: {oneOf: [resourceClaimName, resourceClaimTemplateName]}
  name: dns-label
  resourceClaimName: dns-name
  resourceClaimTemplateName: dns-name

v1.Toleration:
  key:
    - qualified-name
    - {when: "self.?operator.orValue('') != 'Exists'", required: true, message: unless `operator` is 'Exists'}
  operator: {enum: [Equal, Exists]}
  value:
    - label-value
    - {when: self.operator == 'Exists', forbidden: must be empty when `operator` is 'Exists'}
  effect: {enum: [NoExecute, NoSchedule, PreferNoSchedule]}
  tolerationSeconds: {when: "self.?effect.orValue('') != 'NoExecute'", forbidden: requires the effect 'NoExecute'}

weight: {minimum: 1, maximum: 100}

v1.NodeSelector:
  nodeSelectorTerms: required
  nodeSelectorTerms.*.matchExpressions.*.values.*: label-value

v1.PreferredSchedulingTerm: {weight: weight}
v1.WeightedPodAffinityTerm: {weight: weight}

v1.NodeSelectorTerm:
  matchExpressions.*.key: qualified-name
  matchFields.*.key: {enum: [metadata.name]}
  matchFields.*.operator: {enum: [In, NotIn]}
  matchFields.*.values: {maxSize: 1, each: dns-name}

v1.NodeSelectorRequirement:
  operator: {enum: [DoesNotExist, Exists, Gt, In, Lt, NotIn]}
  values: [operands, {when: "self.operator in ['Gt', 'Lt']", required: true, maxSize: 1}]

label-keys:
  - {when: "!has(self.labelSelector)", forbidden: requires a labelSelector}
  - each: qualified-name

# The selector of a pod has each key once, because the server adds it.
match-label-keys:
  - label-keys
  - each:
      rule: >-
        size(self.labelSelector.matchExpressions.filter(one, one.key == value))
        < (value in self.labelSelector.?matchLabels.orValue({}) ? 1 : 2)
      message: exists in both matchLabelKeys and labelSelector

v1.PodAffinityTerm:
  topologyKey: [required, qualified-name]
  namespaces.*: dns-label
  matchLabelKeys: match-label-keys
  mismatchLabelKeys: label-keys
  mismatchLabelKeys.*: {rule: "!(value in self.matchLabelKeys)", message: is also in matchLabelKeys}

v1.TopologySpreadConstraint:
  maxSkew: positive
  topologyKey: required
  whenUnsatisfiable: {enum: [DoNotSchedule, ScheduleAnyway]}
  minDomains:
    - positive
    - {when: self.whenUnsatisfiable != 'DoNotSchedule', forbidden: requires whenUnsatisfiable=DoNotSchedule}
  nodeAffinityPolicy: &inclusion {enum: [Honor, Ignore]}
  nodeTaintsPolicy: *inclusion
  matchLabelKeys: match-label-keys

dual-stack-addresses:
  maxSize: 2
  rule: value.size() < 2 || value[0].ip.contains(':') != value[1].ip.contains(':')
  message: may have at most one address of each IP family
  each: {fields: {ip: ip}}

v1.PodStatus:
  conditions.*.type: qualified-name
  conditions.*.observedGeneration: non-negative
  observedGeneration: non-negative
  nominatedNodeName: dns-name
  podIPs: dual-stack-addresses
  hostIPs:
    - dual-stack-addresses
    - {rule: "value[0].ip == self.?hostIP.orValue('')", message: must start with hostIP}
  resourceClaimStatuses: {unique: [name]}
  resourceClaimStatuses.*.name:
    rule: object.spec.?resourceClaims.orValue([]).exists(claim, claim.name == value)
    message: must be one of the names in spec.resourceClaims
  resourceClaimStatuses.*.resourceClaimName: dns-name
  resources: {opaque: true}

v1.ContainerStatus: {resources: {opaque: true}}
