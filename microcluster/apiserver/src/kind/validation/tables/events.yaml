# Events. The two groups show the same objects, and the older one has fewer checks.

event-word: [required, {maxSize: 128}]

# The namespace of an event that has an `eventTime`, and is about an object without a namespace.
cluster-event:
  rule: has(value.namespace) || object.metadata.namespace in ['default', 'kube-system']
  message: has no namespace, so the event must be in default or kube-system

v1.Event:
  $:
    - when: "!has(self.eventTime)"
      fields:
        involvedObject:
          rule: "object.metadata.namespace == (has(value.namespace) ? value.namespace : 'default')"
          message: namespace does not match event.namespace
    - when: has(self.eventTime)
      fields:
        involvedObject: cluster-event
        reportingComponent: [required, qualified-name]
        reportingInstance: event-word
        action: event-word
        reason: event-word
        message: {maxSize: 1024}

events.k8s.io/v1.Event:
  $:
    when: operation == 'create'
    fields:
      eventTime: required
      type: [required, {enum: [Normal, Warning]}]
      regarding: cluster-event
      reportingController: [required, qualified-name]
      reportingInstance: event-word
      action: event-word
      reason: event-word
      note: {maxSize: 1024}
      deprecatedCount: &unset {forbidden: needs to be unset}
      deprecatedFirstTimestamp: *unset
      deprecatedLastTimestamp: *unset
      deprecatedSource.component: *unset
      deprecatedSource.host: *unset

events.k8s.io/v1.EventSeries: {count: {minimum: 2}, lastObservedTime: required}

events.k8s.io/v1.Event update:
  action: immutable
  deprecatedCount: immutable
  deprecatedFirstTimestamp: immutable
  deprecatedLastTimestamp: immutable
  deprecatedSource: immutable
  eventTime: immutable
  note: immutable
  reason: immutable
  regarding: immutable
  related: immutable
  reportingController: immutable
  reportingInstance: immutable
  type: immutable
