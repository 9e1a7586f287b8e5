# Named checks that several tables use, and the types of `meta.k8s.io`. validation.rs explains the keywords.

required: {required: true}
immutable: {immutable: true}
non-negative: {minimum: 0}
positive: {above: 0}
port-number: {minimum: 1, maximum: 65535}
protocol: {enum: [SCTP, TCP, UDP]}
condition-status: {enum: ["False", "True", Unknown]}

dns-label:
  format: dns-label
  message: must be at most 63 lowercase letters, digits and hyphens, with no hyphen at either end

dns-name:
  format: dns-name
  message: "must be a DNS name: at most 253 lowercase letters, digits, hyphens and dots"

qualified-name:
  format: qualified-name
  message: must be at most 63 letters, digits, -, _ and ., optionally after a domain and a slash

label-value:
  format: label-value
  message: must be at most 63 letters, digits, -, _ and ., with a letter or digit at both ends

port-name:
  format: port-name
  message: must be at most 15 lowercase letters, digits and single inner hyphens, with at least one letter

port: [port-number, port-name]
ip: {format: ip, message: must be an IP address}
cidr: {format: cidr, message: "must be an address range in CIDR notation, such as 10.0.0.0/8"}

path-segment:
  rule: "!(value in ['.', '..']) && !value.contains('/') && !value.contains('%')"
  message: may not contain / or %, or be . or ..

domain-path:
  - {maxSize: 253}
  - rule: >-
      !format.dns1123Subdomain().validate(value.split('/')[0]).hasValue()
      && value.matches("^[^/]+/[A-Za-z0-9/._~%!$&'()*+,;=:-]+$")
    message: must be a domain and a path, such as example.com/name

labels: {keys: qualified-name, each: label-value}

annotations:
  keys:
    rule: "!format.qualifiedName().validate(value.lowerAscii()).hasValue()"
    message: is not a valid annotation key

# The metadata of a template. The server checks that of the object itself.
template-metadata: {fields: {labels: labels, annotations: annotations}}

# What Kubernetes requires of its own kinds, but not of custom resources.
object-metadata:
  fields:
    generateName: {when: operation == 'create', maxSize: 253}
    finalizers.*:
      - qualified-name
      - rule: value.contains('/') || value in ['kubernetes', 'orphan', 'foregroundDeletion']
        message: name is neither a standard finalizer name nor is it fully qualified

count-or-percent:
  - non-negative
  - {pattern: "^[0-9]+%$", message: "must be an integer, or a percentage such as \"25%\""}

count-or-share:
  - count-or-percent
  - rule: type(value) == int || int(value.replace('%', '')) <= 100
    message: must not be greater than 100%

# The values of a requirement with the operator In, NotIn, Exists or DoesNotExist.
operands:
  - when: self.operator in ['In', 'NotIn']
    required: true
    message: must be specified when `operator` is 'In' or 'NotIn'
  - when: self.operator in ['Exists', 'DoesNotExist']
    forbidden: may not be specified when `operator` is 'Exists' or 'DoesNotExist'

meta.k8s.io/v1.LabelSelector:
  matchLabels: labels

meta.k8s.io/v1.LabelSelectorRequirement:
  key: qualified-name
  values: [operands, {each: label-value}]

conditions:
  unique: [type]
  each:
    fields:
      type: [required, qualified-name]
      status: [required, condition-status]
      observedGeneration: non-negative
      lastTransitionTime: required
      message: {maxSize: 32768}
      reason:
        - required
        - {maxSize: 1024}
        - {pattern: "^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$", message: "must be one word, such as DiskFull"}
