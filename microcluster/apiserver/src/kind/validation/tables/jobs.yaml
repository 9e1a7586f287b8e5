# Jobs and cron jobs.

indexed-only: {when: "self.?completionMode.orValue('') != 'Indexed'", forbidden: requires completionMode=Indexed}

indexes:
  - {pattern: "^([0-9]+(-[0-9]+)?(,[0-9]+(-[0-9]+)?)*)?$", message: "must be indexes and ranges, such as 1,3-5"}
  - rule: >-
      [value.replace('-', ',').split(',').map(index, int(index))].all(all,
        all.all(at, index, at == 0 || index > all[at - 1]) && all.max() < object.spec.completions)
    message: must be in ascending order, and less than completions

batch/v1.Job:
  metadata: object-metadata
  metadata.name:
    when: self.spec.completionMode == 'Indexed' && self.spec.completions > 0
    rule: "!format.dns1123Label().validate(value + '-' + string(self.spec.completions - 1)).hasValue()"
    message: must form a DNS label together with the highest index
  spec.selector:
    - required
    - when: "!self.spec.manualSelector"
      rule: >-
        value.matchLabels.all(name, label,
          name.replace('batch.kubernetes.io/', '') in ['controller-uid', 'job-name'])
      message: "`selector` not auto-generated: set manualSelector to use your own"
  spec.template.metadata.labels.*:
    when: operation == 'create' && !self.spec.manualSelector
    is:
      - rule: "!(key in ['job-name', 'batch.kubernetes.io/job-name']) || value == self.metadata.name"
        message: must be the name of the job
      - rule: "!(key in ['controller-uid', 'batch.kubernetes.io/controller-uid']) || value == self.metadata.uid"
        message: must be the uid of the job

batch/v1.JobSpec:
  $: selects-template
  activeDeadlineSeconds: non-negative
  ttlSecondsAfterFinished: non-negative
  completionMode: {enum: [Indexed, NonIndexed]}
  completions: {when: self.completionMode == 'Indexed', required: true, message: when `completionMode` is Indexed}
  parallelism: {when: self.completionMode == 'Indexed', maximum: 100000}
  backoffLimitPerIndex: [non-negative, indexed-only]
  maxFailedIndexes:
    - non-negative
    - {when: "!has(self.backoffLimitPerIndex)", forbidden: requires backoffLimitPerIndex}
    - {rule: value <= self.completions, message: must be less than or equal to completions}
  managedBy: [{maxSize: 63}, domain-path]
  podReplacementPolicy:
    - enum: [Failed, TerminatingOrFailed]
    - {when: has(self.podFailurePolicy), enum: [Failed]}
  podFailurePolicy.rules: {maxSize: 20}
  podFailurePolicy.rules.*.action:
    - enum: [Count, FailIndex, FailJob, Ignore]
    - {rule: value != 'FailIndex' || has(self.backoffLimitPerIndex), message: requires backoffLimitPerIndex}
  podFailurePolicy.rules.*.onExitCodes.containerName:
    rule: (self.template.spec.containers + self.template.spec.?initContainers.orValue([])).exists(c, c.name == value)
    message: the pod template has no such container
  successPolicy: indexed-only
  successPolicy.rules: {required: true, maxSize: 20}
  successPolicy.rules.*:
    - rule: has(value.succeededCount) || has(value.succeededIndexes)
      message: needs succeededCount or succeededIndexes
    - rule: >-
        value.succeededCount <= value.succeededIndexes.split(',').map(range, range != '',
          int(range.split('-').last().value()) - int(range.split('-')[0]) + 1).sum()
      message: succeededCount must not exceed the number of succeededIndexes
  successPolicy.rules.*.succeededIndexes: indexes
  successPolicy.rules.*.succeededCount:
    - non-negative
    - {rule: value <= self.completions, message: must be less than or equal to completions}
  template.spec.restartPolicy:
    - enum: [Never, OnFailure]
    - {when: has(self.podFailurePolicy), enum: [Never]}

batch/v1.PodFailurePolicyRule:
  $: {oneOf: [onExitCodes, onPodConditions]}
  onPodConditions.*.type: qualified-name
  onPodConditions.*.status: condition-status

batch/v1.PodFailurePolicyOnExitCodesRequirement:
  operator: {enum: [In, NotIn]}
  values:
    - {required: true, maxSize: 255, unique: []}
    - {rule: value.isSorted(), message: must be ordered}
    - {rule: self.operator != 'In' || !(0 in value), message: must not contain 0 for the operator In}

batch/v1.JobStatus:
  active: non-negative
  failed: non-negative
  succeeded: non-negative
  terminating: non-negative
  ready: [non-negative, {rule: "value <= self.?active.orValue(0)", message: cannot be greater than active}]
  completedIndexes: [indexes, {when: object.spec.completionMode != 'Indexed', forbidden: requires an indexed job}]
  failedIndexes:
    - indexes
    - {when: "!has(object.spec.backoffLimitPerIndex)", forbidden: requires backoffLimitPerIndex}
    - rule: >-
        value.split(',').map(range, range.split('-').map(index, int(index))).all(failed,
          self.completedIndexes.split(',').map(range, range.split('-').map(index, int(index))).all(completed,
            failed.max() < completed.min() || completed.max() < failed.min()))
      message: overlaps with completedIndexes
  uncountedTerminatedPods.failed: &uids {unique: [], each: required}
  uncountedTerminatedPods.succeeded: *uids
  completionTime:
    - when: self.conditions.exists(one, one.type == 'Complete' && one.status == 'True')
      required: true
      message: for a job with the condition Complete
    - when: "!self.?conditions.orValue([]).exists(one, one.type == 'Complete' && one.status == 'True')"
      forbidden: requires the condition Complete=True
    - {rule: timestamp(value) >= timestamp(self.startTime), message: must be equal to or after `startTime`}
  conditions:
    - rule: >-
        [value.map(one, one.status == 'True', one.type)].all(met,
          !sets.intersects(met, ['Complete', 'SuccessCriteriaMet'])
          || !sets.intersects(met, ['Failed', 'FailureTarget']))
      message: a job cannot both succeed and fail
    - rule: >-
        [value.map(one, one.status == 'True', one.type)].all(met, !('Complete' in met) || 'SuccessCriteriaMet' in met)
      message: cannot set Complete=True condition without the SuccessCriteriaMet=true condition
    - rule: "[value.map(one, one.status == 'True', one.type)].all(met, !('Failed' in met) || 'FailureTarget' in met)"
      message: cannot set Failed=True condition without the FailureTarget=true condition
  $:
    when: self.conditions.exists(one, one.type in ['Complete', 'Failed'] && one.status == 'True')
    fields:
      startTime:
        when: "!(object.spec.suspend && object.spec.?completions.orValue(1) == 0)"
        required: true
        message: for a finished job
      active: &none {maximum: 0, message: must be 0 for a finished job}
      terminating: *none
      uncountedTerminatedPods.failed: &empty {forbidden: must be empty for a finished job}
      uncountedTerminatedPods.succeeded: *empty

batch/v1.Job update:
  spec.backoffLimitPerIndex: immutable
  spec.completionMode: immutable
  spec.managedBy: immutable
  spec.podFailurePolicy: immutable
  spec.selector: immutable
  spec.successPolicy: immutable
  spec.completions:
    - {when: self.spec.completionMode != 'Indexed', is: immutable}
    - {rule: value == self.spec.parallelism, message: can only be modified in tandem with spec.parallelism}
  spec.template:
    - {when: "!oldSelf.spec.suspend || has(oldSelf.status.active)", is: immutable}
    # A queue controller places the pods of a suspended job.
    - when: oldSelf.spec.suspend && !has(oldSelf.status.active)
      immutable: [
        metadata.annotations, metadata.labels, spec.affinity.nodeAffinity, spec.containers.*.resources,
        spec.initContainers.*.resources, spec.nodeSelector, spec.schedulingGates, spec.tolerations]
  status.failed: never-decreases
  status.succeeded:
    # An indexed job can be scaled down.
    when: self.spec.completionMode != 'Indexed' || self.spec.completions != self.spec.parallelism
    is: never-decreases
  status.completionTime: {when: has(oldSelf.status.completionTime), is: immutable}
  status.startTime:
    when: >-
      has(oldSelf.status.startTime) && !self.spec.suspend
      && !oldSelf.status.?conditions.orValue([]).exists(one, one.type == 'Suspended' && one.status == 'True')
    immutable: true
    message: cannot be changed for a job that is not suspended
  status.conditions:
    rule: >-
      oldValue.all(old, old.status != 'True'
        || !(old.type in ['Complete', 'Failed', 'FailureTarget', 'SuccessCriteriaMet'])
        || self.status.?conditions.orValue([]).exists(new, new.type == old.type && new.status == 'True'))
    message: a terminal condition cannot be disabled

batch/v1.CronJob:
  metadata: object-metadata
  # The controller appends 11 characters to name a job.
  metadata.name: {rule: value.size() <= 52, message: must be no more than 52 characters}

batch/v1.CronJobSpec:
  schedule:
    format: cron
    message: must be five cron fields such as "0 3 * * *", or a macro such as @daily; set the zone in timeZone
  timeZone: {format: time-zone, message: "must be a name from the IANA time zone database, such as Europe/Paris"}
  startingDeadlineSeconds: non-negative
  successfulJobsHistoryLimit: non-negative
  failedJobsHistoryLimit: non-negative
  jobTemplate.spec.selector: {forbidden: is generated for each job}
  jobTemplate.spec.manualSelector: {enum: [false]}
