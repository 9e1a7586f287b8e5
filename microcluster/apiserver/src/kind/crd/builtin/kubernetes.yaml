# The kinds that `ApiServer::kubernetes_kinds` adds. `Row` in row.rs explains the fields.

- type: admissionregistration.k8s.io/v1.MutatingAdmissionPolicy
  plural: mutatingadmissionpolicies
  categories: [api-extensions]
  traits: [cluster, generation, needs-version]

- type: admissionregistration.k8s.io/v1.MutatingAdmissionPolicyBinding
  plural: mutatingadmissionpolicybindings
  categories: [api-extensions]
  traits: [cluster, generation, needs-version]
  columns: [[PolicyName, "{.spec.policyName}"], [Age, age]]

- type: admissionregistration.k8s.io/v1.MutatingWebhookConfiguration
  plural: mutatingwebhookconfigurations
  categories: [api-extensions]
  traits: [cluster, generation, needs-version]
  columns: [[Webhooks, webhooks], [Age, age]]

- type: admissionregistration.k8s.io/v1.ValidatingAdmissionPolicy
  plural: validatingadmissionpolicies
  categories: [api-extensions]
  traits: [cluster, status, generation, needs-version]

- type: admissionregistration.k8s.io/v1.ValidatingAdmissionPolicyBinding
  plural: validatingadmissionpolicybindings
  categories: [api-extensions]
  traits: [cluster, generation, needs-version]
  columns: [[PolicyName, "{.spec.policyName}"], [Age, age]]

- type: admissionregistration.k8s.io/v1.ValidatingWebhookConfiguration
  plural: validatingwebhookconfigurations
  categories: [api-extensions]
  traits: [cluster, generation, needs-version]
  columns: [[Webhooks, webhooks], [Age, age]]

- type: apiregistration.k8s.io/v1.APIService
  plural: apiservices
  categories: [api-extensions]
  traits: [cluster, status, free-names, needs-version, not-enforced]
  columns: [[Service, "{.spec.service.name|Local}"], [Age, age]]

- type: apps/v1.ControllerRevision
  plural: controllerrevisions
  columns: [[Controller, "{.metadata.ownerReferences[0].name}"], [Revision, "{.revision}"], [Age, age]]

- type: apps/v1.DaemonSet
  plural: daemonsets
  short: [ds]
  categories: [all]
  traits: [status, generation]
  columns:
    - [Desired, "{.status.desiredNumberScheduled}"]
    - [Current, "{.status.currentNumberScheduled}"]
    - [Ready, "{.status.numberReady}"]
    - [Up-to-date, "{.status.updatedNumberScheduled|0}"]
    - [Available, "{.status.numberAvailable|0}"]
    - [Node Selector, "{.spec.template.spec.nodeSelector}"]
    - [Age, age]
    - &containers [Containers, "{.spec.template.spec.containers[*].name}", wide]
    - &images [Images, "{.spec.template.spec.containers[*].image}", wide]
    - &selector [Selector, selector, wide]

- type: apps/v1.Deployment
  plural: deployments
  short: [deploy]
  categories: [all]
  traits: [status, scale, generation]
  columns:
    - [Ready, "{.status.readyReplicas|0}/{.spec.replicas}"]
    - [Up-to-date, "{.status.updatedReplicas|0}"]
    - [Available, "{.status.availableReplicas|0}"]
    - [Age, age]
    - *containers
    - *images
    - *selector

- type: apps/v1.ReplicaSet
  plural: replicasets
  short: [rs]
  categories: [all]
  traits: [status, scale, generation]
  selectable: [status.replicas]
  columns: &replicas
    - [Desired, "{.spec.replicas}"]
    - [Current, "{.status.replicas}"]
    - [Ready, "{.status.readyReplicas|0}"]
    - [Age, age]
    - *containers
    - *images
    - *selector

- type: apps/v1.StatefulSet
  plural: statefulsets
  short: [sts]
  categories: [all]
  traits: [status, scale, generation]
  columns: [[Ready, "{.status.readyReplicas|0}/{.spec.replicas}"], [Age, age], *containers, *images]

- type: autoscaling/v2.HorizontalPodAutoscaler
  plural: horizontalpodautoscalers
  short: [hpa]
  categories: [all]
  traits: [status, generation]
  columns:
    - [Reference, "{.spec.scaleTargetRef.kind}/{.spec.scaleTargetRef.name}"]
    - [MinPods, "{.spec.minReplicas}"]
    - [MaxPods, "{.spec.maxReplicas}"]
    - [Replicas, "{.status.currentReplicas|0}"]
    - [Age, age]

- type: batch/v1.CronJob
  plural: cronjobs
  short: [cj]
  categories: [all]
  traits: [status, generation]
  columns:
    - [Schedule, "{.spec.schedule}"]
    - [Timezone, "{.spec.timeZone}"]
    - [Suspend, "{.spec.suspend}"]
    - [Active, active-jobs]
    - [Last Schedule, last-schedule]
    - [Age, age]

- type: batch/v1.Job
  plural: jobs
  categories: [all]
  traits: [status, generation, orphans]
  selectable: [status.successful=status.succeeded]
  columns:
    - [Status, "{.status.conditions[?(@.status=='True')].type|Running}"]
    - [Completions, "{.status.succeeded|0}/{.spec.completions|1}"]
    - [Age, age]
    - *containers
    - *images
    - *selector

- type: certificates.k8s.io/v1.CertificateSigningRequest
  plural: certificatesigningrequests
  short: [csr]
  traits: [cluster, status, free-names]
  selectable: [spec.signerName]
  columns:
    - [Age, age]
    - [SignerName, "{.spec.signerName}"]
    - [Requestor, "{.spec.username}"]
    - [Condition, "{.status.conditions[*].type|Pending}"]

- type: certificates.k8s.io/v1.ClusterTrustBundle
  plural: clustertrustbundles
  traits: [cluster, free-names, needs-version]
  selectable: [spec.signerName]
  columns: [[SignerName, "{.spec.signerName}"]]

- type: certificates.k8s.io/v1.PodCertificateRequest
  plural: podcertificaterequests
  traits: [status, needs-version]
  selectable: [spec.nodeName, spec.podName, spec.signerName]
  columns:
    - [PodName, "{.spec.podName}"]
    - [ServiceAccountName, "{.spec.serviceAccountName}"]
    - [NodeName, "{.spec.nodeName}"]
    - [SignerName, "{.spec.signerName}"]
    - [State, "{.status.conditions[*].type|Pending}"]

- type: discovery.k8s.io/v1.EndpointSlice
  plural: endpointslices
  traits: [generation]
  columns:
    - [AddressType, "{.addressType}"]
    - [Ports, "{.ports[*].port|<unset>}"]
    - [Endpoints, "{.endpoints[*].addresses[*]|<unset>}"]
    - [Age, age]

- type: networking.k8s.io/v1.Ingress
  plural: ingresses
  short: [ing]
  traits: [status, generation]
  columns:
    - [Class, "{.spec.ingressClassName}"]
    - [Hosts, "{.spec.rules[*].host|*}"]
    - [Address, "{.status.loadBalancer.ingress[*].ip|}{.status.loadBalancer.ingress[*].hostname|}"]
    - [Age, age]

- type: networking.k8s.io/v1.IngressClass
  plural: ingressclasses
  traits: [cluster, generation]
  columns: [[Controller, "{.spec.controller}"], [Parameters, "{.spec.parameters.name}"], [Age, age]]

- type: networking.k8s.io/v1.IPAddress
  plural: ipaddresses
  short: [ip]
  traits: [cluster, free-names]
  columns: [[ParentRef, "{.spec.parentRef.resource}/{.spec.parentRef.name}"]]

- type: networking.k8s.io/v1.NetworkPolicy
  plural: networkpolicies
  short: [netpol]
  traits: [generation]
  columns: [[Pod-Selector, "{.spec.podSelector.matchLabels}"], [Age, age]]

- type: networking.k8s.io/v1.ServiceCIDR
  plural: servicecidrs
  traits: [cluster, status]
  columns: [[CIDRs, "{.spec.cidrs[*]}"], [Age, age]]

- type: node.k8s.io/v1.RuntimeClass
  plural: runtimeclasses
  traits: [cluster, needs-version, created-by-update]
  columns: [[Handler, "{.handler}"], [Age, age]]

- type: policy/v1.PodDisruptionBudget
  plural: poddisruptionbudgets
  short: [pdb]
  traits: [status, generation, free-names, needs-version]
  columns:
    - [Min Available, "{.spec.minAvailable|N/A}"]
    - [Max Unavailable, "{.spec.maxUnavailable|N/A}"]
    - [Allowed Disruptions, "{.status.disruptionsAllowed}"]
    - [Age, age]

- type: resource.k8s.io/v1.DeviceClass
  plural: deviceclasses
  traits: [cluster, generation]

- type: resource.k8s.io/v1.ResourceClaim
  plural: resourceclaims
  traits: [status]

- type: resource.k8s.io/v1.ResourceClaimTemplate
  plural: resourceclaimtemplates

- type: resource.k8s.io/v1.ResourceSlice
  plural: resourceslices
  traits: [cluster, generation]
  selectable: [spec.driver, spec.nodeName]
  columns: [[Node, "{.spec.nodeName|}"], [Driver, "{.spec.driver}"], [Pool, "{.spec.pool.name}"], [Age, age]]

- type: scheduling.k8s.io/v1.PriorityClass
  plural: priorityclasses
  short: [pc]
  traits: [cluster, generation]
  columns:
    - [Value, "{.value}"]
    - [Global-Default, "{.globalDefault|false}"]
    - [Age, age]
    - [PreemptionPolicy, "{.preemptionPolicy}"]

- type: storage.k8s.io/v1.CSIDriver
  plural: csidrivers
  traits: [cluster, needs-version]
  columns: [[AttachRequired, "{.spec.attachRequired}"], [Modes, "{.spec.volumeLifecycleModes[*]}"], [Age, age]]

- type: storage.k8s.io/v1.CSINode
  plural: csinodes
  traits: [cluster, status, needs-version]

- type: storage.k8s.io/v1.CSIStorageCapacity
  plural: csistoragecapacities
  traits: [needs-version]
  columns: [[StorageClassName, "{.storageClassName}"], [Capacity, "{.capacity|<unset>}"]]

- type: storage.k8s.io/v1.StorageClass
  plural: storageclasses
  short: [sc]
  traits: [cluster]
  columns:
    - [Provisioner, "{.provisioner}"]
    - [ReclaimPolicy, "{.reclaimPolicy}"]
    - [VolumeBindingMode, "{.volumeBindingMode}"]
    - [AllowVolumeExpansion, "{.allowVolumeExpansion|false}"]
    - [Age, age]

- type: storage.k8s.io/v1.VolumeAttachment
  plural: volumeattachments
  traits: [cluster, status, needs-version]
  columns:
    - [Attacher, "{.spec.attacher}"]
    - [PV, "{.spec.source.persistentVolumeName|}"]
    - [Node, "{.spec.nodeName}"]
    - [Attached, "{.status.attached}"]
    - [Age, age]

- type: storage.k8s.io/v1.VolumeAttributesClass
  plural: volumeattributesclasses
  short: [vac]
  traits: [cluster]
  columns: [[DriverName, "{.driverName}"], [Age, age]]

- type: v1.Endpoints
  plural: endpoints
  short: [ep]
  traits: [created-by-update]
  columns: [[Endpoints, "{.subsets[*].addresses[*].ip}"], [Age, age]]

- type: v1.LimitRange
  plural: limitranges
  short: [limits]
  traits: [created-by-update, not-enforced]
  columns: [[Created At, "{.metadata.creationTimestamp}"]]

- type: v1.Node
  plural: nodes
  short: ["no"]
  traits: [cluster, status, created-with-status]
  selectable: [spec.unschedulable]
  columns:
    - [Status, node-status]
    - [Roles, node-roles]
    - [Age, age]
    - [Version, "{.status.nodeInfo.kubeletVersion|}"]
    - [Internal-IP, "{.status.addresses[?(@.type=='InternalIP')].address}", wide]
    - [External-IP, "{.status.addresses[?(@.type=='ExternalIP')].address}", wide]

- type: v1.PersistentVolume
  plural: persistentvolumes
  short: [pv]
  traits: [cluster, status]
  columns:
    - [Capacity, "{.spec.capacity.storage|}"]
    - [Access Modes, "{.spec.accessModes[*]|}"]
    - [Reclaim Policy, "{.spec.persistentVolumeReclaimPolicy}"]
    - [Status, "{.status.phase}"]
    - [Claim, "{.spec.claimRef.name|}"]
    - [StorageClass, "{.spec.storageClassName|}"]
    - [Age, age]

- type: v1.PersistentVolumeClaim
  plural: persistentvolumeclaims
  short: [pvc]
  traits: [status]
  columns:
    - [Status, "{.status.phase}"]
    - [Volume, "{.spec.volumeName|}"]
    - [Capacity, "{.status.capacity.storage|}"]
    - [Access Modes, "{.status.accessModes[*]|}"]
    - [StorageClass, "{.spec.storageClassName|}"]
    - [Age, age]

- type: v1.Pod
  plural: pods
  short: [po]
  categories: [all]
  traits: [status, generation]
  selectable: [
    spec.hostNetwork, spec.nodeName, spec.restartPolicy, spec.schedulerName, spec.serviceAccountName,
    status.nominatedNodeName, status.phase, status.podIP]
  columns:
    - [Ready, pod-ready]
    - [Status, pod-status]
    - [Restarts, pod-restarts]
    - [Age, age]
    - [IP, "{.status.podIP}", wide]
    - [Node, "{.spec.nodeName}", wide]
    - [Nominated Node, "{.status.nominatedNodeName}", wide]

- type: v1.PodTemplate
  plural: podtemplates
  traits: [generation]
  columns:
    - [Containers, "{.template.spec.containers[*].name}"]
    - [Images, "{.template.spec.containers[*].image}"]
    - [Pod Labels, "{.template.metadata.labels}"]

- type: v1.ReplicationController
  plural: replicationcontrollers
  short: [rc]
  categories: [all]
  traits: [status, scale, generation, orphans]
  selectable: [status.replicas]
  columns: *replicas

- type: v1.ResourceQuota
  plural: resourcequotas
  short: [quota]
  traits: [status]
  columns: [[Hard, "{.spec.hard|}"], [Used, "{.status.used|}"], [Age, age]]

- type: v1.Service
  plural: services
  short: [svc]
  categories: [all]
  traits: [status, created-by-update]
  selectable: [spec.clusterIP, spec.type]
  columns:
    - [Type, "{.spec.type}"]
    - [Cluster-IP, "{.spec.clusterIP}"]
    - [External-IP, external-addresses]
    - [Port(s), service-ports]
    - [Age, age]
    - *selector
