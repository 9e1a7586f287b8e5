# The kinds of Kubernetes that every server has. `Row` in row.rs explains the fields.

- type: apiextensions.k8s.io/v1.CustomResourceDefinition
  plural: customresourcedefinitions
  short: [crd, crds]
  categories: [api-extensions]
  traits: [cluster, status, generation, needs-version]
  columns:
    - [Scope, "{.spec.scope}"]
    - [Versions, versions]
    - [Created At, "{.metadata.creationTimestamp}"]
    - [Group, "{.spec.group}", wide]
    - [Kind, "{.spec.names.kind}", wide]

- type: coordination.k8s.io/v1.Lease
  plural: leases
  traits: [needs-version, created-by-update]
  columns: [[Holder, "{.spec.holderIdentity|}"], [Age, age]]

- type: events.k8s.io/v1.Event
  plural: events
  traits: [created-by-update]
  columns: &events
    - [Last Seen, last-seen]
    - [Type, "{.type|}"]
    - [Reason, "{.reason|}"]
    - [Object, event-object]
    - [Subobject, "{.involvedObject.fieldPath|}{.regarding.fieldPath|}", wide]
    - [Source, event-source, wide]
    - [Message, event-message]
    - [First Seen, first-seen, wide]
    - [Count, event-count, wide]
    # Events have long names that say nothing.
    - [Name, name, wide]

- type: rbac.authorization.k8s.io/v1.ClusterRole
  plural: clusterroles
  traits: [cluster, free-names, created-by-update]
  columns: [[Created At, "{.metadata.creationTimestamp}"]]

- type: rbac.authorization.k8s.io/v1.ClusterRoleBinding
  plural: clusterrolebindings
  traits: [cluster, free-names, created-by-update]
  columns: &bindings
    - [Role, "{.roleRef.kind}/{.roleRef.name}"]
    - [Age, age]
    - [Users, "{.subjects[?(@.kind=='User')].name|}", wide]
    - [Groups, "{.subjects[?(@.kind=='Group')].name|}", wide]
    - [ServiceAccounts, "{.subjects[?(@.kind=='ServiceAccount')].name|}", wide]

- type: rbac.authorization.k8s.io/v1.Role
  plural: roles
  traits: [free-names, created-by-update]
  columns: [[Created At, "{.metadata.creationTimestamp}"]]

- type: rbac.authorization.k8s.io/v1.RoleBinding
  plural: rolebindings
  traits: [free-names, created-by-update]
  columns: *bindings

- type: v1.ConfigMap
  plural: configmaps
  short: [cm]
  columns: [[Data, data], [Age, age]]

- type: v1.Event
  plural: events
  short: [ev]
  traits: [free-names, created-by-update]
  selectable: [
    involvedObject.apiVersion, involvedObject.fieldPath, involvedObject.kind, involvedObject.name,
    involvedObject.namespace, involvedObject.resourceVersion, involvedObject.uid, reason, reportingComponent,
    source=source.component, type]
  columns: *events

- type: v1.Namespace
  plural: namespaces
  short: [ns]
  traits: [cluster, status]
  selectable: [status.phase]
  columns: [[Status, "{.status.phase}"], [Age, age]]

- type: v1.Secret
  plural: secrets
  selectable: [type]
  columns: [[Type, "{.type}"], [Data, data], [Age, age]]

- type: v1.ServiceAccount
  plural: serviceaccounts
  short: [sa]
  columns: [[Secrets, secrets], [Age, age]]
