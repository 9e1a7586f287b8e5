# Everyday manifests. sequences.py starts from these, and less often from those in mutants.yaml.

apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.shop.example}
spec:
  group: shop.example
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      schema:
        openAPIV3Schema:
          type: object
          properties:
            status: {type: object, properties: {ready: {type: integer}}}
            spec:
              type: object
              properties:
                count: {type: integer, default: 1}
                load: {type: number}
                share: {x-kubernetes-int-or-string: true}
                note: {type: string, nullable: true}
                paused: {type: boolean}
                steps: {type: array, items: {type: string}}
                sizes: {type: array, items: {type: integer}, x-kubernetes-list-type: set}
                prices: {type: object, additionalProperties: {type: number}}
                match: {type: object, additionalProperties: {type: string}, x-kubernetes-map-type: atomic}
                settings: {type: object, x-kubernetes-preserve-unknown-fields: true}
                box: {type: object, properties: {colour: {type: string, default: brown}, depth: {type: integer}}}
                slots:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [number, side]
                  items:
                    type: object
                    required: [number]
                    properties: {number: {type: integer}, side: {type: string, default: left}, label: {type: string}}
---
apiVersion: shop.example/v1
kind: Widget
metadata: {labels: {app: shop}}
spec:
  count: 3
  load: 2
  share: 5
  note: fragile
  sizes: [1, 2]
  box: {depth: 4}
  slots: [{number: 1, label: a}, {number: 1, side: right}, {number: 2}]
status: {ready: 1}
---
apiVersion: shop.example/v1
kind: Widget
metadata: {annotations: {shop.example/owner: sales}}
spec:
  load: 0.5
  share: 10%
  paused: true
  steps: [cut, fold]
  prices: {small: 2, large: 2.5}
  match: {app: shop, tier: web}
  settings: {retries: 3, cache: {bytes: 10000000, paths: [a, b]}, peers: [{host: a, rank: 1}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {labels: {app: dns}}
spec:
  replicas: 2
  selector: {matchLabels: {app: dns}}
  template:
    metadata: {labels: {app: dns}, creationTimestamp: null}
    spec:
      containers:
        - name: dns
          image: "dns:1"
          args: [--zone, shop.example]
          ports: [{name: tcp, containerPort: 53, protocol: TCP}, {name: udp, containerPort: 53, protocol: UDP}]
          env: [{name: PATH, value: /bin}, {name: MODE, value: live}]
          resources: {limits: {cpu: 0.5, memory: 1024Mi}}
      volumes: [{name: zones, configMap: {name: zones}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {annotations: {shop.example/owner: sales}}
spec:
  selector: {matchLabels: {app: shop}}
  strategy: {}
  template:
    metadata: {labels: {app: shop}}
    spec:
      imagePullSecrets: [{name: registry}]
      containers:
        - {name: web, image: web, ports: [{containerPort: 8080}], resources: {}}
        - name: logs
          image: "logs:1"
          env: [{name: PATH, value: /bin}, {name: LEVEL, value: info}, {name: PATH, value: "$(PATH):/opt"}]
---
apiVersion: v1
kind: Pod
metadata: {labels: {app: shop, release: blue}}
spec:
  nodeName: node-1
  containers: [{name: web, image: "web:1", resources: {limits: {cpu: 1}}}]
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - {topologyKey: node, labelSelector: {matchLabels: {app: shop}}, matchLabelKeys: [release]}
---
apiVersion: v1
kind: Service
metadata: {labels: {app: dns}}
spec:
  selector: {app: dns}
  ports: [{name: tcp, port: 53}, {name: udp, port: 53, protocol: UDP}, {name: metrics, port: 9153, targetPort: metrics}]
---
apiVersion: v1
kind: ConfigMap
metadata: {labels: {app: shop, tier: web}, finalizers: [shop.example/audit, shop.example/drain]}
data: {theme: dark, motto: "<fast> & cheap", blank: ""}
binaryData: {icon: AAEC}
---
apiVersion: v1
kind: Secret
metadata: {}
data: {user: Y2xlcms=}
stringData: {host: db.example}
---
apiVersion: v1
kind: ServiceAccount
metadata: {}
secrets: [{name: first}, {name: second}]
imagePullSecrets: [{name: registry}]
automountServiceAccountToken: false
