# Volumes of pods, persistent volumes, claims and storage classes.

no-parent-step: {rule: "!('..' in value.split('/'))", message: must not contain '..'}
absolute-path: {rule: value.startsWith('/'), message: must be an absolute path}
relative-path: [{rule: "!value.startsWith('/')", message: must be a relative path}, no-parent-step]
file-path: [required, relative-path, {rule: "!value.startsWith('..')", message: must not start with '..'}]
file-mode: {minimum: 0, maximum: 511, message: "must be between 0 and 0777 in octal, which is 511 in decimal"}
disk-number: {minimum: 0, maximum: 255}

csi-driver:
  - required
  - {maxSize: 63}
  - {rule: "!format.dns1123Subdomain().validate(value.lowerAscii()).hasValue()", message: must be a DNS name}

v1.Volume:
  name: dns-label
  persistentVolumeClaim.claimName:
    # A stateful set replaces a volume that has the name of one of its claim templates.
    when: "!object.?spec.?volumeClaimTemplates.orValue([]).exists(claim, claim.?metadata.?name == self.?name)"
    required: true

v1.VolumeSource: {$: {atMostOne: all}}
v1.ConfigMapVolumeSource: {name: required, defaultMode: file-mode}
v1.SecretVolumeSource: {secretName: required, defaultMode: file-mode}
v1.DownwardAPIVolumeSource: {defaultMode: file-mode}
v1.KeyToPath: {key: required, path: file-path, mode: file-mode}
v1.EmptyDirVolumeSource: {sizeLimit: non-negative}
v1.EphemeralVolumeSource: {volumeClaimTemplate: required}
v1.CSIVolumeSource: {driver: csi-driver, nodePublishSecretRef.name: [required, dns-name]}
v1.NFSVolumeSource: {server: required, path: [required, absolute-path]}
v1.LocalVolumeSource: {path: [required, no-parent-step]}
v1.ImageVolumeSource: {pullPolicy: {enum: [Always, IfNotPresent, Never]}}

v1.PersistentVolumeClaimTemplate:
  metadata: template-metadata
  metadata.name: &assigned {forbidden: cannot be set for an ephemeral volume}
  metadata.namespace: *assigned

v1.HostPathVolumeSource:
  path: [required, no-parent-step]
  type: {enum: ["", BlockDevice, CharDevice, Directory, DirectoryOrCreate, File, FileOrCreate, Socket]}

v1.DownwardAPIVolumeFile:
  $: {oneOf: [fieldRef, resourceFieldRef]}
  path: file-path
  mode: file-mode
  resourceFieldRef.containerName: required
  fieldRef.fieldPath:
    when: '!value.endsWith("'']")'
    enum: [metadata.annotations, metadata.labels, metadata.name, metadata.namespace, metadata.uid]

v1.ProjectedVolumeSource:
  defaultMode: file-mode
  sources:
    rule: >-
      [value.map(one, one.?secret.?items.orValue([]).map(item, item.path)
        + one.?configMap.?items.orValue([]).map(item, item.path)
        + one.?downwardAPI.?items.orValue([]).map(item, item.path)).flatten()
      ].all(paths, paths.distinct().size() == paths.size())
    message: two items have the same path

v1.VolumeProjection:
  $: {atMostOne: all}
  configMap.name: required
  secret.name: required
  serviceAccountToken.path: file-path
  serviceAccountToken.expirationSeconds: {minimum: 600, maximum: 4294967296}
  podCertificate.maxExpirationSeconds:
    - {minimum: 3600, message: "if provided, maxExpirationSeconds must be >= 3600"}
    - {maximum: 7862400, message: "if provided, maxExpirationSeconds must be <= 7862400"}

# The storage systems that Kubernetes supported before CSI.
iscsi:
  fields:
    targetPortal: required
    iqn: &iqn
      pattern: '^(iqn\.\d{4}-\d{2}\.[[:alnum:].-]+:[^,;*&$|\s]+|eui.[[:alnum:]]{16}|naa.[[:alnum:]]{32})$'
      message: must be an iSCSI name in the iqn, eui or naa format
    initiatorName: *iqn
    lun: disk-number
    secretRef: {when: has(self.chapAuthDiscovery) || has(self.chapAuthSession), is: required}

v1.ISCSIVolumeSource: {$: iscsi}
v1.ISCSIPersistentVolumeSource: {$: iscsi}
v1.AWSElasticBlockStoreVolumeSource: {volumeID: required, partition: disk-number}
v1.AzureFileVolumeSource: {secretName: required, shareName: required}
v1.AzureFilePersistentVolumeSource: {secretName: required, shareName: required}
v1.CephFSVolumeSource: {monitors: required}
v1.CephFSPersistentVolumeSource: {monitors: required}
v1.CinderVolumeSource: {volumeID: required}
v1.CinderPersistentVolumeSource: {volumeID: required}
v1.FlexVolumeSource: {driver: required}
v1.FlexPersistentVolumeSource: {driver: required}
v1.FlockerVolumeSource: {$: {oneOf: all}}
v1.GCEPersistentDiskVolumeSource: {pdName: required, partition: disk-number}
v1.GitRepoVolumeSource: {repository: required, directory: relative-path}
v1.GlusterfsVolumeSource: {endpoints: required, path: required}
v1.GlusterfsPersistentVolumeSource: {endpoints: required, path: required}
v1.PhotonPersistentDiskVolumeSource: {pdID: required}
v1.PortworxVolumeSource: {volumeID: required}
v1.QuobyteVolumeSource: {registry: required, volume: required}
v1.RBDVolumeSource: {monitors: required, image: required}
v1.RBDPersistentVolumeSource: {monitors: required, image: required}
v1.ScaleIOVolumeSource: {gateway: required, system: required, volumeName: required}
v1.ScaleIOPersistentVolumeSource: {gateway: required, system: required, volumeName: required}
v1.StorageOSVolumeSource: {volumeName: [required, dns-label], volumeNamespace: dns-label}
v1.StorageOSPersistentVolumeSource: {volumeName: [required, dns-label], volumeNamespace: dns-label}
v1.VsphereVirtualDiskVolumeSource: {volumePath: required}

v1.AzureDiskVolumeSource:
  diskName: required
  diskURI:
    - required
    - rule: "value.startsWith(self.kind == 'Managed' ? '/subscriptions/' : 'https://')"
      message: must start with /subscriptions/ for a managed disk, and with https:// for others
  cachingMode: {enum: [None, ReadOnly, ReadWrite]}
  kind: {enum: [Dedicated, Managed, Shared]}

v1.FCVolumeSource:
  $: {oneOf: [targetWWNs, wwids]}
  lun: {when: has(self.targetWWNs), is: [required, disk-number]}

access-modes:
  each: {enum: [ReadOnlyMany, ReadWriteMany, ReadWriteOnce, ReadWriteOncePod]}
  rule: "!('ReadWriteOncePod' in value) || value.all(mode, mode == 'ReadWriteOncePod')"
  reason: Forbidden
  message: may not use ReadWriteOncePod with other access modes

volume-mode: {enum: [Block, Filesystem]}
class-name: {when: value != '', is: dns-name}

data-source:
  rule: value.?apiGroup.orValue('') != '' || value.kind == 'PersistentVolumeClaim'
  message: kind must be PersistentVolumeClaim when there is no apiGroup
  fields: {kind: required, name: required, apiGroup: class-name}

v1.PersistentVolumeClaim: {metadata: object-metadata}

v1.PersistentVolumeClaimSpec:
  $:
    rule: >-
      self.dataSource.name == self.dataSourceRef.name && self.dataSource.kind == self.dataSourceRef.kind
      && self.dataSource.?apiGroup == self.dataSourceRef.?apiGroup
    message: dataSource must match dataSourceRef
  accessModes: access-modes
  resources:
    rule: value.?requests[?'storage'].hasValue()
    reason: Required
    message: a claim needs requests.storage
  resources.requests.*: {when: key == 'storage', is: positive}
  storageClassName: class-name
  volumeAttributesClassName: class-name
  volumeMode: volume-mode
  dataSourceRef: data-source
  dataSource.name: {when: "self.dataSource.kind in ['PersistentVolumeClaim', 'VolumeSnapshot']", is: required}

v1.PersistentVolumeClaimStatus:
  capacity.*: non-negative
  allocatedResources: &storage
    keys: [qualified-name, {rule: value == 'storage' || value.contains('/'), message: must be storage or have a domain}]
  allocatedResources.*: non-negative
  allocatedResourceStatuses: *storage
  allocatedResourceStatuses.*:
    enum: [
      ControllerResizeInProgress, ControllerResizeInfeasible, NodeResizeInProgress, NodeResizeInfeasible,
      NodeResizePending]

v1.PersistentVolumeClaim update:
  metadata.annotations:
    rule: >-
      self.metadata.?annotations[?'volume.beta.kubernetes.io/storage-class'].orValue('')
        == oldSelf.metadata.?annotations[?'volume.beta.kubernetes.io/storage-class'].orValue('')
      || has(self.spec.storageClassName) && !has(oldSelf.spec.storageClassName)
    message: volume.beta.kubernetes.io/storage-class is immutable
  spec:
    immutable: [resources.requests.storage, storageClassName, volumeAttributesClassName, volumeName]
    reason: Forbidden
    message: &fixed >-
      spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims
  spec.resources.requests: &bound
    {rule: oldSelf.status.phase == 'Bound', reason: Forbidden, message: *fixed}
  spec.resources.requests.*:
    rule: >-
      quantity(value).compareTo(quantity(oldValue)) >= 0
      || quantity(value).isGreaterThan(quantity(oldSelf.status.?capacity[?'storage'].orValue('0')))
    reason: Forbidden
    message: field can not be less than status.capacity
  spec.storageClassName:
    - {when: has(oldSelf.spec.storageClassName), is: immutable}
    - rule: value == oldSelf.metadata.annotations['volume.beta.kubernetes.io/storage-class']
      message: must match the annotation volume.beta.kubernetes.io/storage-class
  spec.volumeName: {when: has(oldSelf.spec.volumeName), is: immutable}
  spec.volumeAttributesClassName: *bound

v1.PersistentVolume:
  metadata: object-metadata
  spec.capacity: {keys: {enum: [storage]}, each: positive}
  spec.nodeAffinity: {when: has(self.spec.local), required: true, message: a local volume needs node affinity}
  spec.nodeAffinity.required: required

v1.PersistentVolumeSource: {$: {oneOf: all}}

v1.PersistentVolumeSpec:
  accessModes: access-modes
  persistentVolumeReclaimPolicy: {enum: [Delete, Recycle, Retain]}
  storageClassName: dns-name
  volumeAttributesClassName: [dns-name, {when: "!has(self.csi)", forbidden: requires a CSI volume}]
  volumeMode: volume-mode

v1.CSIPersistentVolumeSource:
  driver: csi-driver
  volumeHandle: required
  controllerExpandSecretRef: &secret {fields: {name: [required, dns-name], namespace: [required, dns-label]}}
  controllerPublishSecretRef: *secret
  nodeExpandSecretRef: *secret
  nodePublishSecretRef: *secret

v1.PersistentVolume update:
  spec:
    immutable: [
      accessModes, capacity, claimRef, csi.controllerExpandSecretRef, mountOptions, nodeAffinity,
      persistentVolumeReclaimPolicy, storageClassName, volumeAttributesClassName, volumeMode]
    reason: Forbidden
    message: the source of a volume is immutable after creation
  spec.nodeAffinity:
    # The deprecated beta labels of nodes may be replaced.
    when: >-
      !oldValue.required.nodeSelectorTerms.exists(term,
        term.?matchExpressions.orValue([]).exists(one, one.key.contains('beta.kubernetes.io/')))
    is: immutable
  spec.volumeAttributesClassName: {required: true, message: cannot be removed}
  spec.volumeMode: immutable

storage.k8s.io/v1.StorageClass:
  provisioner:
    rule: "!format.qualifiedName().validate(value.lowerAscii()).hasValue()"
    message: must be a name with an optional domain, such as example.com/disks
  allowedTopologies: {unique: [matchLabelExpressions]}
  allowedTopologies.*.matchLabelExpressions: required

v1.TopologySelectorTerm:
  matchLabelExpressions: {unique: [key]}
  matchLabelExpressions.*.key: qualified-name
  matchLabelExpressions.*.values: {required: true, unique: []}

storage.k8s.io/v1.StorageClass update:
  {parameters: immutable, provisioner: immutable, reclaimPolicy: immutable, volumeBindingMode: immutable}
