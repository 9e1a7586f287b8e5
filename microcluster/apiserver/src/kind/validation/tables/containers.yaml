# Containers. Checks that need the rest of the pod are in pods.yaml.

container:
  fields:
    name: dns-label
    image: required
    ports: {unique: [name]}
    terminationMessagePolicy: {enum: [FallbackToLogsOnError, File]}
    resizePolicy: {unique: [resourceName]}
    livenessProbe: fatal-probe
    startupProbe: fatal-probe
    readinessProbe.terminationGracePeriodSeconds: {forbidden: must not be set for readiness probes}
    volumeMounts: {unique: [mountPath]}
    volumeMounts.*.mountPropagation:
      rule: value != 'Bidirectional' || self.?securityContext.?privileged.orValue(false)
      message: Bidirectional is available only to privileged containers
    volumeDevices: [{unique: [name]}, {unique: [devicePath]}]
    volumeDevices.*:
      rule: self.volumeMounts.all(mount, mount.name != value.name && mount.mountPath != value.devicePath)
      message: volumeMounts has the same name or path

fatal-probe: {fields: {successThreshold: {maximum: 1, message: must be 1}}}
env-name: {pattern: "^[ -<>-~]+$", message: must be printable ASCII characters other than =}
user-id: {minimum: 0, maximum: 2147483647}

data-key:
  - required
  - {maxSize: 253}
  - pattern: '^(\.?[-_a-zA-Z0-9][-._a-zA-Z0-9]*)$'
    message: must be letters, digits, -, _ and ., and must not start with two dots

v1.Container:
  $: container

v1.EphemeralContainerCommon:
  $: container
  lifecycle: &unsupported {forbidden: cannot be set for an ephemeral container}
  livenessProbe: *unsupported
  ports: *unsupported
  readinessProbe: *unsupported
  resizePolicy: *unsupported
  resources.claims: *unsupported
  resources.limits: *unsupported
  resources.requests: *unsupported
  startupProbe: *unsupported
  volumeMounts.*.subPath: *unsupported
  volumeMounts.*.subPathExpr: *unsupported

v1.ContainerPort:
  name: port-name
  hostPort: port-number

v1.ContainerResizePolicy:
  resourceName: {enum: [cpu, memory]}
  restartPolicy: {enum: [NotRequired, RestartContainer]}

v1.EnvVar:
  name: env-name
  valueFrom: {when: has(self.value), forbidden: may not be specified when `value` is not empty}

v1.EnvVarSource:
  $: {oneOf: all}
  fieldRef.fieldPath:
    rule: >-
      value in ['metadata.name', 'metadata.namespace', 'metadata.uid', 'spec.nodeName', 'spec.host',
        'spec.serviceAccountName', 'status.hostIP', 'status.hostIPs', 'status.podIP', 'status.podIPs']
      || value.endsWith("']")
    message: >-
      must be metadata.name, metadata.namespace, metadata.uid, metadata.labels['KEY'], metadata.annotations['KEY'],
      spec.nodeName, spec.serviceAccountName, status.hostIP, status.hostIPs, status.podIP or status.podIPs

v1.ObjectFieldSelector:
  apiVersion: {enum: [v1]}
  fieldPath:
    - required
    - when: value.endsWith("']")
      rule: >-
        value.split("'").size() == 3 && value.split("'")[0] in ['metadata.labels[', 'metadata.annotations[']
        && !format.qualifiedName().validate(
          (value.startsWith('metadata.labels') ? value : value.lowerAscii()).split("'")[1]).hasValue()
      message: must be metadata.labels['KEY'] or metadata.annotations['KEY'] with a valid key

v1.ResourceFieldSelector:
  resource:
    pattern: '^(limits|requests)\.(cpu$|memory$|ephemeral-storage$|hugepages-)'
    message: must be `limits.` or `requests.`, and then cpu, memory, ephemeral-storage or hugepages-SIZE
  divisor:
    when: value != '0'
    is:
      - {when: self.resource.endsWith('.cpu'), enum: [1m, "1"]}
      - when: "!self.resource.endsWith('.cpu')"
        enum: ["1", 1k, 1M, 1G, 1T, 1P, 1E, 1Ki, 1Mi, 1Gi, 1Ti, 1Pi, 1Ei]

v1.ConfigMapKeySelector: {name: [required, dns-name], key: data-key}
v1.SecretKeySelector: {name: [required, dns-name], key: data-key}

v1.EnvFromSource:
  $: {oneOf: [configMapRef, secretRef]}
  prefix: env-name
  configMapRef.name: &name
    - required
    # Kubernetes treats these names as prefixes, which may end with a hyphen.
    - {when: "!value.endsWith('-')", is: dns-name}
  secretRef.name: *name

v1.Probe:
  failureThreshold: non-negative
  initialDelaySeconds: non-negative
  periodSeconds: non-negative
  successThreshold: non-negative
  terminationGracePeriodSeconds: positive
  timeoutSeconds: non-negative

v1.ProbeHandler: {$: {oneOf: all}}
v1.LifecycleHandler: {$: {oneOf: all}}
v1.ExecAction: {command: required}
v1.GRPCAction: {port: port-number}
v1.SleepAction: {seconds: non-negative}
v1.TCPSocketAction: {port: [required, port]}

v1.HTTPGetAction:
  port: [required, port]
  scheme: {enum: [HTTP, HTTPS]}
  httpHeaders.*.name: {pattern: "^[-A-Za-z0-9]+$", message: "must be letters, digits and hyphens"}

resource-name:
  - qualified-name
  - rule: >-
      value in ['cpu', 'memory', 'ephemeral-storage'] || value.startsWith('hugepages-') ||
      value.contains('kubernetes.io/') || value.contains('/') && !value.startsWith('requests.')
    message: must be cpu, memory, ephemeral-storage, hugepages-SIZE, or a name with a domain

amounts:
  keys: resource-name
  each:
    - non-negative
    - rule: "!key.contains('/') || key.contains('kubernetes.io/') || !value.endsWith('m')"
      message: must be an integer
    - when: key.startsWith('hugepages-')
      is:
        - rule: >-
            isQuantity(key.substring(10)) && !value.endsWith('m')
            && int(quantity(value).asApproximateFloat()) % int(quantity(key.substring(10)).asApproximateFloat()) == 0
          message: must be a multiple of the page size
        - rule: >-
            ['cpu', 'memory'].exists(name, self.?limits[?name].hasValue() || self.?requests[?name].hasValue())
          message: huge pages require cpu or memory

v1.ResourceRequirements:
  limits: amounts
  requests: amounts
  requests.*:
    - rule: "!quantity(value).isGreaterThan(quantity(self.limits[key]))"
      message: must be less than or equal to the limit
    - when: key.startsWith('hugepages-') || key.contains('/') && !key.contains('kubernetes.io/')
      rule: self.?limits[?key].hasValue() && quantity(value) == quantity(self.limits[key])
      message: needs an equal limit, because this resource cannot be overcommitted
  claims: {unique: [name, request]}
  claims.*.name: required
  claims.*.request: dns-label

v1.VolumeMount:
  subPath: relative-path
  subPathExpr: [relative-path, {when: has(self.subPath), forbidden: may not be specified together with subPath}]
  mountPropagation: {enum: [Bidirectional, HostToContainer, None]}
  recursiveReadOnly:
    - enum: [Disabled, Enabled, IfPossible]
    - rule: value == 'Disabled' || has(self.readOnly) && self.?mountPropagation.orValue('None') == 'None'
      message: requires readOnly, and no mountPropagation

v1.VolumeDevice:
  name: required
  devicePath: [required, no-parent-step]

v1.SecurityContext:
  runAsUser: user-id
  runAsGroup: user-id
  procMount: {enum: [Default, Unmasked]}
  allowPrivilegeEscalation:
    rule: value || !(self.privileged || 'CAP_SYS_ADMIN' in self.capabilities.add)
    message: cannot be false for a container that is privileged or adds CAP_SYS_ADMIN

profile:
  fields:
    type: {enum: [Localhost, RuntimeDefault, Unconfined]}
    localhostProfile:
      - {when: self.type != 'Localhost', forbidden: may only be set when `type` is 'Localhost'}
      - when: self.type == 'Localhost' && !has(self.localhostProfile)
        is: required

v1.SeccompProfile:
  $: profile
  localhostProfile: relative-path

v1.AppArmorProfile:
  $: profile
  localhostProfile: [{rule: value != '' && value == value.trim(), message: must not be empty or padded with spaces}]

v1.WindowsSecurityContextOptions:
  gmsaCredentialSpecName: dns-name
  runAsUserName:
    pattern: '^(([^\\/:*?"<>|.][^\\/:*?"<>|]{0,14}|[a-zA-Z0-9][a-zA-Z0-9.-]*)\\)?[^"/\\:;|=,+*?<>@\[\]]{1,104}$'
    message: must be a Windows user name, optionally after a domain and a backslash
