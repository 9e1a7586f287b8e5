# Roles, their bindings, and the immutable fields of the remaining kinds.

rbac.authorization.k8s.io/v1.RoleRef: {apiGroup: {enum: [rbac.authorization.k8s.io]}, name: path-segment}

rbac.authorization.k8s.io/v1.Subject:
  name: {when: self.kind == 'ServiceAccount', is: dns-name}
  apiGroup:
    - {when: self.kind == 'ServiceAccount', forbidden: must be empty for a ServiceAccount}
    - enum: [rbac.authorization.k8s.io]

rbac.authorization.k8s.io/v1.ClusterRoleBinding:
  subjects.*: {when: value.kind == 'ServiceAccount', fields: {namespace: required}}

rbac.authorization.k8s.io/v1.PolicyRule:
  nonResourceURLs:
    - {when: object.kind == 'Role', forbidden: requires a ClusterRole}
    - when: has(self.apiGroups) || has(self.resources) || has(self.resourceNames)
      forbidden: a rule cannot apply to both resources and non-resource URLs

# The roles' own check reads these selectors.
rbac.authorization.k8s.io/v1.ClusterRole: {aggregationRule: {opaque: true}}

apps/v1.ControllerRevision update: {data: immutable}
certificates.k8s.io/v1.CertificateSigningRequest update: {spec: immutable}
certificates.k8s.io/v1.ClusterTrustBundle update: {spec.signerName: immutable}
certificates.k8s.io/v1.PodCertificateRequest update: {spec: immutable}
networking.k8s.io/v1.IPAddress update: {spec.parentRef: immutable}
node.k8s.io/v1.RuntimeClass update: {handler: immutable}
rbac.authorization.k8s.io/v1.ClusterRoleBinding update: {roleRef: immutable}
rbac.authorization.k8s.io/v1.RoleBinding update: {roleRef: immutable}
resource.k8s.io/v1.ResourceClaim update: {spec: immutable}
resource.k8s.io/v1.ResourceClaimTemplate update: {spec: immutable}
resource.k8s.io/v1.ResourceSlice update: {spec.driver: immutable, spec.nodeName: immutable, spec.pool.name: immutable}
scheduling.k8s.io/v1.PriorityClass update: {preemptionPolicy: immutable, value: immutable}
storage.k8s.io/v1.CSIDriver update: {spec.attachRequired: immutable, spec.volumeLifecycleModes: immutable}
storage.k8s.io/v1.CSIStorageCapacity update: {nodeTopology: immutable, storageClassName: immutable}
storage.k8s.io/v1.VolumeAttachment update: {spec: immutable}
storage.k8s.io/v1.VolumeAttributesClass update: {driverName: immutable, parameters: immutable}
v1.Secret update: {type: immutable}
