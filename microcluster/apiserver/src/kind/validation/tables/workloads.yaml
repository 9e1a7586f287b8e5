# Controllers of pods that keep running, their autoscalers and their disruption budgets.

# A controller whose selector misses its own pods would create them without end.
selects-template:
  fields:
    selector:
      rule: has(value.matchLabels) || has(value.matchExpressions) || object.kind == 'Job'
      message: must select by at least one label
    template.metadata:
      - when: "!has(value.labels)"
        rule: >-
          !has(self.selector.matchLabels)
          && self.selector.matchExpressions.all(one, one.operator in ['NotIn', 'DoesNotExist'])
        message: &mismatch "`selector` does not match template `labels`"
    template.metadata.labels:
      rule: >-
        self.selector.?matchLabels.orValue({}).all(name, label, name in value && value[name] == label)
        && self.selector.?matchExpressions.orValue([]).all(one, (one.operator in ['In', 'Exists'])
          == (one.key in value && (!has(one.values) || value[one.key] in one.values)))
      message: *mismatch

runs-forever:
  fields:
    minReadySeconds: non-negative
    template.spec.restartPolicy: {enum: [Always]}
    template.spec.activeDeadlineSeconds: {forbidden: is supported only in pods and jobs}

part-of-replicas:
  - non-negative
  - {rule: "value <= self.?replicas.orValue(0)", message: cannot be greater than status.replicas}

replica-status:
  fields:
    observedGeneration: non-negative
    replicas: non-negative
    readyReplicas: part-of-replicas
    availableReplicas:
      - non-negative
      - {rule: "value <= self.?readyReplicas.orValue(0)", message: cannot be greater than status.readyReplicas}

never-decreases: [{required: true, message: cannot be removed}, {rule: value >= oldValue, message: cannot be decreased}]

apps/v1.Deployment: {metadata: object-metadata}
apps/v1.Deployment update: {spec.selector: immutable, status.collisionCount: never-decreases}

apps/v1.DeploymentSpec:
  $: [selects-template, runs-forever]
  revisionHistoryLimit: non-negative
  progressDeadlineSeconds:
    {rule: "value > self.?minReadySeconds.orValue(0)", message: must be greater than minReadySeconds}

apps/v1.DeploymentStrategy:
  rollingUpdate: {when: self.type == 'Recreate', forbidden: may not be specified when strategy `type` is 'Recreate'}

apps/v1.RollingUpdateDeployment:
  maxSurge: count-or-percent
  maxUnavailable:
    - count-or-share
    - rule: "!(string(value) in ['0', '0%'] && string(self.maxSurge) in ['0', '0%'])"
      message: may not be 0 when `maxSurge` is 0

apps/v1.DeploymentStatus:
  $: replica-status
  collisionCount: non-negative
  terminatingReplicas: non-negative
  unavailableReplicas: non-negative
  updatedReplicas: part-of-replicas

apps/v1.ReplicaSet: {metadata: object-metadata}
apps/v1.ReplicaSet update: {spec.selector: immutable}
apps/v1.ReplicaSetSpec: {$: [selects-template, runs-forever]}
apps/v1.ReplicaSetStatus: {$: replica-status, fullyLabeledReplicas: part-of-replicas, terminatingReplicas: non-negative}

v1.ReplicationController: {metadata: object-metadata}
v1.ReplicationControllerStatus: {$: replica-status, fullyLabeledReplicas: part-of-replicas}

v1.ReplicationControllerSpec:
  $: runs-forever
  selector: required
  template:
    rule: self.selector.all(name, label, value.?metadata.?labels[?name] == optional.of(label))
    message: "`selector` does not match template `labels`"

apps/v1.DaemonSet: {metadata: object-metadata}
apps/v1.DaemonSet update: {spec.selector: immutable, status.collisionCount: never-decreases}
apps/v1.DaemonSetSpec: {$: [selects-template, runs-forever], revisionHistoryLimit: non-negative}

apps/v1.DaemonSetUpdateStrategy:
  rollingUpdate:
    when: self.type == 'RollingUpdate'
    fields: {maxSurge: count-or-share, maxUnavailable: count-or-share}
    rule: (string(value.maxSurge) in ['0', '0%']) != (string(value.maxUnavailable) in ['0', '0%'])
    message: exactly one of maxSurge and maxUnavailable must be 0

apps/v1.DaemonSetStatus:
  collisionCount: non-negative
  currentNumberScheduled: non-negative
  desiredNumberScheduled: non-negative
  numberAvailable: non-negative
  numberMisscheduled: non-negative
  numberReady: non-negative
  numberUnavailable: non-negative
  observedGeneration: non-negative
  updatedNumberScheduled: non-negative

apps/v1.StatefulSet: {metadata: object-metadata, metadata.name: dns-label}

apps/v1.StatefulSet update:
  spec.podManagementPolicy: immutable
  spec.selector: immutable
  spec.serviceName: immutable
  spec.volumeClaimTemplates: immutable
  status.collisionCount: never-decreases

apps/v1.StatefulSetSpec:
  $: [selects-template, runs-forever]
  ordinals.start: non-negative
  persistentVolumeClaimRetentionPolicy.whenDeleted: &retention {enum: [Delete, Retain]}
  persistentVolumeClaimRetentionPolicy.whenScaled: *retention
  volumeClaimTemplates.*: {rule: has(value.metadata) && has(value.metadata.name), message: needs metadata.name}
  volumeClaimTemplates.*.metadata.name: dns-label
  serviceName: {when: value != '', is: dns-label}

apps/v1.StatefulSetUpdateStrategy:
  rollingUpdate: {when: self.type == 'OnDelete', forbidden: only allowed for the type 'RollingUpdate'}
  rollingUpdate.partition: non-negative

apps/v1.StatefulSetStatus:
  $: replica-status
  collisionCount: non-negative
  currentReplicas: part-of-replicas
  updatedReplicas: part-of-replicas

object-reference:
  fields:
    kind: path-segment
    name: path-segment
    apiVersion: {rule: value.split('/').size() <= 2, message: "must be a group and a version, such as apps/v1"}

autoscaler:
  fields:
    minReplicas: non-negative
    maxReplicas: {rule: value >= self.minReplicas, message: must be greater than or equal to `minReplicas`}
    scaleTargetRef:
      is: [required, object-reference]
      rule: value.kind == 'ReplicationController' || value.?apiVersion.orValue('').indexOf('/') > 0
      message: apiVersion must specify the API group

autoscaling/v1.HorizontalPodAutoscalerSpec:
  $: autoscaler
  minReplicas:
    rule: >-
      value != 0 || object.metadata.?annotations[?'cluster.microcluster/other-metrics'].orValue('')
      .matches('"type":"(Object|External)"')
    message: scaling to zero needs an Object or External metric

autoscaling/v1.HorizontalPodAutoscalerStatus: {currentReplicas: non-negative, desiredReplicas: non-negative}

autoscaling/v2.HorizontalPodAutoscalerStatus:
  {currentMetrics: {opaque: true}, currentReplicas: non-negative, desiredReplicas: non-negative}

autoscaling/v2.HorizontalPodAutoscalerSpec:
  $: autoscaler
  minReplicas:
    rule: value != 0 || self.metrics.exists(metric, metric.type in ['Object', 'External'])
    message: scaling to zero needs an Object or External metric

autoscaling/v2.MetricSpec:
  $: {atMostOne: [containerResource, external, object, pods, resource]}
  type: {enum: [ContainerResource, External, Object, Pods, Resource]}
  containerResource: {when: self.type == 'ContainerResource', is: required}
  containerResource.container: dns-label
  containerResource.name: resource-name
  containerResource.target: &utilization {oneOf: [averageUtilization, averageValue]}
  external: {when: self.type == 'External', is: required}
  external.target: {oneOf: [averageValue, value]}
  object: {when: self.type == 'Object', is: required}
  object.describedObject: object-reference
  object.target: {rule: has(value.value) || has(value.averageValue), message: needs a value or an averageValue}
  pods: {when: self.type == 'Pods', is: required}
  pods.target.averageValue: required
  resource: {when: self.type == 'Resource', is: required}
  resource.name: required
  resource.target: *utilization

autoscaling/v2.MetricIdentifier: {name: [required, path-segment], selector: {opaque: true}}

autoscaling/v2.MetricTarget:
  type: {enum: [AverageValue, Utilization, Value]}
  averageUtilization: positive
  averageValue: positive
  value: positive

autoscaling/v2.HPAScalingRules:
  selectPolicy: {enum: [Disabled, Max, Min]}
  stabilizationWindowSeconds: {minimum: 0, maximum: 3600}
  policies: {rule: value.size() > 0, reason: Required, message: must specify at least one policy}
  policies.*.type: {enum: [Percent, Pods]}
  policies.*.value: positive
  policies.*.periodSeconds: {minimum: 1, maximum: 1800}

policy/v1.PodDisruptionBudgetSpec:
  $: {atMostOne: [maxUnavailable, minAvailable]}
  maxUnavailable: count-or-share
  minAvailable: count-or-share
  unhealthyPodEvictionPolicy: {enum: [AlwaysAllow, IfHealthyBudget]}

policy/v1.PodDisruptionBudgetStatus:
  conditions: conditions
  currentHealthy: non-negative
  desiredHealthy: non-negative
  disruptionsAllowed: non-negative
  expectedPods: non-negative
