openapi: 3.1.0
info:
  title: Flotilla
  version: '1'
  description: >-
    The content of the web page as JSON. Sizes are in bytes. Later versions may add fields. A token needs the scope
    repository:NAME:pull to read a repository, repository:NAME:delete to change it, and registry:catalog:* for all else.
servers: [{url: .}]
security: [{}, {basic: []}, {bearer: []}]
paths:
  /repositories:
    get:
      operationId: listRepositories
      summary: List repositories
      parameters:
        - $ref: '#/components/parameters/q'
        - $ref: '#/components/parameters/order'
        - $ref: '#/components/parameters/cursor'
        - $ref: '#/components/parameters/n'
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Repositories'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /repositories/{name}:
    get:
      operationId: listFolder
      summary: List the repositories in and below a folder
      parameters:
        - $ref: '#/components/parameters/name'
        - $ref: '#/components/parameters/q'
        - $ref: '#/components/parameters/order'
        - $ref: '#/components/parameters/cursor'
        - $ref: '#/components/parameters/n'
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Repositories'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /tags/{name}:
    get:
      operationId: listTags
      summary: List tags with their details
      parameters:
        - $ref: '#/components/parameters/name'
        - $ref: '#/components/parameters/q'
        - $ref: '#/components/parameters/order'
        - $ref: '#/components/parameters/cursor'
        - $ref: '#/components/parameters/n'
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Images'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /untagged/{name}:
    get:
      operationId: listUntagged
      summary: List manifests that have no tag and belong to no other manifest
      parameters:
        - $ref: '#/components/parameters/name'
        - $ref: '#/components/parameters/cursor'
        - $ref: '#/components/parameters/n'
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Images'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /deleted/{name}:
    get:
      operationId: listDeleted
      summary: List what can be restored
      parameters:
        - $ref: '#/components/parameters/name'
        - $ref: '#/components/parameters/cursor'
        - $ref: '#/components/parameters/n'
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Trash'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /images/{image}:
    get:
      operationId: getImage
      summary: Describe an image
      parameters:
        - $ref: '#/components/parameters/image'
        - $ref: '#/components/parameters/platform'
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Image'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /digests/{digest}:
    get:
      operationId: findDigest
      summary: Find the images that have a manifest or a blob
      parameters:
        - $ref: '#/components/parameters/digest'
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Holders'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /findings:
    get:
      operationId: listAffected
      summary: Rank the images, CVEs or packages that have findings; running ones come first, and then the worst
      parameters:
        - $ref: '#/components/parameters/namespace'
        - $ref: '#/components/parameters/severity'
        - $ref: '#/components/parameters/fixable'
        - {name: by, in: query, schema: {type: string, enum: [image, cve, package], default: image}}
        - {name: format, in: query, schema: {type: string, enum: [json, csv]}, description: 'An export, with up to 10,000 rows.'}
        - $ref: '#/components/parameters/cursor'
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Affected'}}, text/csv: {schema: {type: string}}}}
        default: {$ref: '#/components/responses/Errors'}
  /findings/{finding}:
    get:
      operationId: findAffected
      summary: The same for the findings that match a text
      parameters:
        - {name: finding, in: path, required: true, schema: {type: string}, description: 'Part of an id or of a package name, in any letter case. A whole CVE id matches only itself.'}
        - $ref: '#/components/parameters/namespace'
        - $ref: '#/components/parameters/severity'
        - $ref: '#/components/parameters/fixable'
        - {name: by, in: query, schema: {type: string, enum: [image, cve, package], default: image}}
        - {name: format, in: query, schema: {type: string, enum: [json, csv]}, description: 'An export, with up to 10,000 rows.'}
        - $ref: '#/components/parameters/cursor'
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Affected'}}, text/csv: {schema: {type: string}}}}
        default: {$ref: '#/components/responses/Errors'}
  /reports/{image}:
    get:
      operationId: getReport
      summary: Get all findings of one platform, by package
      parameters:
        - {name: image, in: path, required: true, schema: {type: string}, description: name@digest}
        - {name: text, in: query, schema: {type: string}, description: 'Part of an id, a package or a title.'}
        - $ref: '#/components/parameters/severity'
        - $ref: '#/components/parameters/fixable'
        - {name: format, in: query, schema: {type: string, enum: [json, csv], default: json}}
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/FindingList'}}, text/csv: {schema: {type: string}}}}
        default: {$ref: '#/components/responses/Errors'}
  /scans:
    post:
      operationId: nextScan
      summary: Get an image that is due, for callers with the right scan
      security: [{basic: []}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: '#/components/schemas/Wanted'}}}}
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Due'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /scans/{image}:
    post:
      operationId: recordScan
      summary: Post the result of a scan, of up to 8 MiB
      parameters:
        - {name: image, in: path, required: true, schema: {type: string}, description: name@digest}
      security: [{basic: []}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: '#/components/schemas/Report'}}}}
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Recorded'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /running/{source}:
    post:
      operationId: reportRunning
      summary: Replace the report of a source, of up to 8 MiB, for callers with the right report
      parameters:
        - {name: source, in: path, required: true, schema: {type: string}, description: Name of the cluster or host.}
      security: [{basic: []}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: '#/components/schemas/Running'}}}}
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Accepted'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /deletion/{name}:
    get:
      operationId: previewDelete
      summary: Show what a delete would do
      parameters:
        - $ref: '#/components/parameters/name'
        - $ref: '#/components/parameters/reference'
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Deletion'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /delete/{name}:
    post:
      operationId: delete
      summary: Delete tags, or manifests with all their tags
      parameters:
        - $ref: '#/components/parameters/name'
      requestBody: {required: true, content: {application/json: {schema: {$ref: '#/components/schemas/References'}}}}
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Results'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /undelete/{name}:
    post:
      operationId: undelete
      summary: Put tags or manifests back; a tag brings its manifest, and a manifest its tags
      parameters:
        - $ref: '#/components/parameters/name'
      requestBody: {required: true, content: {application/json: {schema: {$ref: '#/components/schemas/References'}}}}
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Results'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /robots:
    get:
      operationId: listRobots
      summary: List the robots of the repositories that the user manages
      security: [{basic: []}]
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Robots'}}}}
        default: {$ref: '#/components/responses/Errors'}
    post:
      operationId: createRobot
      summary: Create a robot, with rights that the user has
      security: [{basic: []}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: '#/components/schemas/NewRobot'}}}}
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Robot'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /robots/rotate:
    post:
      operationId: rotateRobot
      summary: Give a robot a new secret; the robot of a team may ask for its own
      security: [{basic: []}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: '#/components/schemas/Rotation'}}}}
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Robot'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /robots/delete:
    post:
      operationId: deleteRobot
      summary: Delete a robot
      security: [{basic: []}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: '#/components/schemas/RobotName'}}}}
      responses:
        '200': {description: Success, content: {application/json: {schema: {type: object, properties: {}}}}}
        default: {$ref: '#/components/responses/Errors'}
  /logins:
    get:
      operationId: listLogins
      summary: List the logins of a user of LDAP or OpenID Connect
      security: [{basic: []}]
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Logins'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /logins/end:
    post:
      operationId: endLogin
      summary: End one of these logins
      security: [{basic: []}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: '#/components/schemas/LoginId'}}}}
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Logins'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /password:
    post:
      operationId: changePassword
      summary: Change the password of a local user, who needs no login for this
      security: []
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [name, password, new_password]
              properties:
                name: {type: string}
                password: {type: string, description: The current or initial password.}
                new_password: {type: string, description: From 8 characters to 72 bytes.}
      responses:
        '200': {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: '#/components/responses/Errors'}
  /cluster:
    get:
      operationId: getCluster
      summary: Show the cluster, for the users in access.observers
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Cluster'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /openapi.json:
    get:
      operationId: getOpenApi
      summary: Get this document
      responses:
        '200': {description: Success, content: {application/json: {schema: {}}}}
        default: {$ref: '#/components/responses/Errors'}
components:
  securitySchemes:
    basic: {type: http, scheme: basic}
    bearer: {type: http, scheme: bearer}
  responses:
    Errors: {description: Failure, content: {application/json: {schema: {$ref: '#/components/schemas/Errors'}}}}
  parameters:
    namespace: {name: namespace, in: query, schema: {type: string}, description: 'Only this repository, and those in its folder.'}
    severity: {name: severity, in: query, schema: {$ref: '#/components/schemas/Severity'}, description: Only findings of this severity or a worse one.}
    fixable: {name: fixable, in: query, schema: {type: boolean, default: false}, description: Only findings with a fix.}
    name: {name: name, in: path, required: true, schema: {type: string}, description: Slashes need not be escaped.}
    image: {name: image, in: path, required: true, schema: {type: string}, description: 'name:tag or name@digest'}
    digest: {name: digest, in: path, required: true, schema: {type: string}, description: A digest or at least its first 7 digits.}
    q: {name: q, in: query, schema: {type: string}, description: Only names that contain this text.}
    order: {name: order, in: query, schema: {$ref: '#/components/schemas/Order'}}
    cursor: {name: cursor, in: query, schema: {type: string}, description: The value next of the page before.}
    'n': {name: 'n', in: query, schema: {type: integer, minimum: 1, maximum: 100, default: 100}, description: Items in a page.}
    platform: {name: platform, in: query, schema: {type: string}, description: Digest of a manifest in the index.}
    reference: {name: reference, in: query, required: true, schema: {type: array, items: {type: string}}, description: Tags or digests.}
  schemas:
    Order: {type: string, enum: [pushed, name, version, size, pulled], default: pushed, description: 'The order is by name in place of pushed below feature level 3, and in place of the last three for more than 10,000 items.'}
    Next: {type: [string, 'null'], description: Cursor of the next page; null on the last one. A short page need not be the last.}
    Kind: {type: string, enum: [image, chart, build cache, model, SBOM, provenance, attestation, signature, artifact, unknown]}
    Errors:
      description: Errors, as at /v2/.
      type: object
      required: [errors]
      properties:
        errors: {type: array, items: {$ref: '#/components/schemas/Error'}}
    Error:
      description: An error.
      type: object
      required: [code, message]
      properties:
        code: {type: string, description: 'A code of the OCI distribution specification.'}
        message: {type: string}
        detail: {description: Depends on the code.}
    Stamp:
      description: Time and actor of a change.
      type: object
      required: [at, by]
      properties:
        at: {type: string, format: date-time}
        by: {type: [string, 'null'], description: 'Name of the user, or `a user` for anonymous callers; null if it was not recorded.'}
        display_name: {type: string, description: 'Name that the OpenID provider shows for this user.'}
    Named:
      description: A manifest.
      type: object
      required: [digest, tag]
      properties:
        digest: {type: string}
        tag: {type: [string, 'null'], description: 'One of its tags.'}
    Repositories:
      description: Repositories that the caller may pull from.
      type: object
      required: [totals, namespace, folders, more_folders, repositories, order, next]
      properties:
        totals: {oneOf: [{$ref: '#/components/schemas/Totals'}, {type: 'null'}], description: 'Null unless the caller may pull from all repositories.'}
        namespace: {oneOf: [{$ref: '#/components/schemas/Namespace'}, {type: 'null'}], description: 'Null unless the caller may pull from all repositories of the folder.'}
        folders: {type: array, items: {$ref: '#/components/schemas/Folder'}, description: 'Up to 24; only on the first page without q.'}
        more_folders: {type: boolean}
        repositories: {type: array, items: {$ref: '#/components/schemas/Repository'}}
        order: {$ref: '#/components/schemas/Order'}
        next: {$ref: '#/components/schemas/Next'}
    Totals:
      description: The whole registry.
      type: object
      required: [repositories, size]
      properties:
        repositories: {type: integer}
        size: {type: integer, description: 'Each blob counts once.'}
    Namespace:
      description: A folder, with the repository of its name.
      type: object
      required: [used, quota]
      properties:
        used: {type: integer, description: 'Sum of used of its repositories.'}
        quota: {type: [integer, 'null']}
    Pulled: {type: [string, 'null'], format: date-time, description: 'Last recorded pull. The true one can be a day later.'}
    Folder:
      description: A folder.
      type: object
      required: [name, repositories, more]
      properties:
        name: {type: string, description: 'Ends with a slash.'}
        repositories: {type: integer, description: 'Counted up to 99.'}
        more: {type: boolean, description: 'True if it has more.'}
    Marks:
      description: The nature of a repository. Lists of repositories and of tags have it.
      type: object
      required: [public, cached, description, newest_tag, kind, state]
      properties:
        public: {type: boolean, description: 'True if everybody may pull, without a login.'}
        cached: {type: boolean}
        description: {type: string, description: 'Its first line of text, with up to 140 characters.'}
        newest_tag: {type: [string, 'null']}
        kind: {type: [string, 'null'], description: 'Of the newest tag.'}
        state: {oneOf: [{$ref: '#/components/schemas/State'}, {type: 'null'}], description: 'Of the newest tag; null if it is not known within a second.'}
    Repository:
      description: A repository.
      type: object
      required: [name, tags, size, used, created, pushed, pulled]
      properties:
        name: {type: string}
        marks: {$ref: '#/components/schemas/Marks'}
        tags: {type: integer}
        size: {type: integer, description: 'Its blobs and manifests. Other repositories may share blobs.'}
        used: {type: [integer, 'null'], description: 'Blobs that its images reference, as quotas count. Null until they are counted.'}
        pulls: {type: integer, description: 'Pulls since feature level 5. Up to five minutes late.'}
        created: {type: string, format: date-time}
        pushed: {$ref: '#/components/schemas/Stamp'}
        pulled: {$ref: '#/components/schemas/Pulled'}
    Images:
      description: Tags or untagged manifests.
      type: object
      required: [repository, images, order, next]
      properties:
        repository: {$ref: '#/components/schemas/Repository'}
        images: {type: array, items: {$ref: '#/components/schemas/Summary'}}
        order: {$ref: '#/components/schemas/Order'}
        next: {$ref: '#/components/schemas/Next'}
    Summary:
      description: A tag or an untagged manifest.
      type: object
      required: [tag, digest, same_as, kind, platforms, size, attached, pushed, pulled, findings, state]
      properties:
        tag: {type: [string, 'null']}
        digest: {type: string}
        same_as: {type: [string, 'null'], description: 'Another tag of the manifest that sorts before this one.'}
        kind: {$ref: '#/components/schemas/Kind'}
        platforms: {type: array, items: {type: string}, description: 'Up to 20. Empty if the config was not read within 200 ms.'}
        size: {type: [integer, 'null'], description: 'Layers and config of the first platform.'}
        attached: {type: array, items: {$ref: '#/components/schemas/Kind'}, description: 'Kinds of what is attached to it, each once.'}
        pushed: {$ref: '#/components/schemas/Stamp'}
        pulled: {$ref: '#/components/schemas/Pulled'}
        findings: {oneOf: [{$ref: '#/components/schemas/Counts'}, {type: 'null'}], description: 'The same as in state.'}
        state: {$ref: '#/components/schemas/State'}
    Trash:
      description: Deleted tags, and then deleted manifests.
      type: object
      required: [repository, items, next]
      properties:
        repository: {$ref: '#/components/schemas/Repository'}
        items: {type: array, items: {$ref: '#/components/schemas/Trashed'}}
        next: {$ref: '#/components/schemas/Next'}
    Trashed:
      description: A deleted tag or manifest.
      type: object
      required: [tag, digest, deleted, until]
      properties:
        tag: {type: [string, 'null']}
        digest: {type: string}
        deleted: {$ref: '#/components/schemas/Stamp'}
        until: {type: string, format: date-time, description: 'It can be restored at least until then.'}
    Holders:
      description: Images that have a digest.
      type: object
      required: [images, more]
      properties:
        images: {type: array, items: {$ref: '#/components/schemas/Holder'}, description: 'Up to 50.'}
        more: {type: boolean, description: 'True if the search reached a limit.'}
    Holder:
      description: A manifest that has the digest or references it as a blob.
      type: object
      required: [repository, image, index]
      properties:
        repository: {type: string}
        image: {$ref: '#/components/schemas/Named'}
        index: {oneOf: [{$ref: '#/components/schemas/Named'}, {type: 'null'}], description: 'An index that lists it.'}
    Image:
      description: An image or artifact. Texts are cut after about 240 bytes, and lists after 20 or 30 items.
      type: object
      required: [repository, tag, digest, media_type, pushed, platforms, content, annotations, attached, tags, tag_count, indexes, subject, pulled, runs, kept, history, former_images, trust, state]
      properties:
        repository: {type: string}
        tag: {type: [string, 'null']}
        digest: {type: string}
        media_type: {type: string}
        pushed: {$ref: '#/components/schemas/Stamp'}
        platforms: {type: array, items: {$ref: '#/components/schemas/Platform'}}
        content: {oneOf: [{$ref: '#/components/schemas/Content'}, {type: 'null'}], description: 'Null if the registry lacks the chosen platform.'}
        annotations: {type: object, additionalProperties: {type: string}}
        attached: {type: array, items: {$ref: '#/components/schemas/Attached'}}
        tags: {type: array, items: {type: string}}
        tag_count: {type: integer}
        indexes: {type: array, items: {$ref: '#/components/schemas/Named'}, description: 'Indexes that list it.'}
        subject: {oneOf: [{$ref: '#/components/schemas/Named'}, {type: 'null'}], description: 'The manifest that it is attached to.'}
        pulled: {$ref: '#/components/schemas/Pulled'}
        runs: {$ref: '#/components/schemas/Runs'}
        kept: {oneOf: [{$ref: '#/components/schemas/Kept'}, {type: 'null'}], description: 'Null unless a rule of the policy names the tag, or retention or collection would remove the untagged image.'}
        history: {type: array, items: {$ref: '#/components/schemas/Former'}, description: 'Up to 10 earlier targets of the tag, newest first.'}
        former_images: {type: object, additionalProperties: {$ref: '#/components/schemas/FormerImage'}, description: 'Those of them that still exist, by digest.'}
        trust: {oneOf: [{$ref: '#/components/schemas/Trust'}, {type: 'null'}], description: 'Of the chosen platform; null without a trust rule and without a scan.'}
        state: {$ref: '#/components/schemas/State'}
    Kept:
      description: What the policy says about a tag or an untagged image.
      type: object
      required: [immutable, until, reason]
      properties:
        immutable: {type: boolean}
        until: {type: [string, 'null'], format: date-time, description: 'Retention removes it then, unless it is pushed or pulled.'}
        reason: {type: string, description: 'The rule in words.'}
    Severity: {type: string, enum: [unknown, low, medium, high, critical]}
    Counts:
      description: Numbers of findings.
      type: object
      required: [critical, high, medium, low, unknown]
      properties:
        critical: {type: integer}
        high: {type: integer}
        medium: {type: integer}
        low: {type: integer}
        unknown: {type: integer}
    Finding:
      description: A vulnerability of a package. Each text has up to 128 bytes.
      type: object
      required: [id, package, installed, severity, fixed]
      properties:
        id: {type: string}
        package: {type: string}
        installed: {type: string}
        severity: {$ref: '#/components/schemas/Severity'}
        fixed: {type: [string, 'null'], description: 'Version with the fix.'}
        seen: {type: string, format: date-time, description: 'Time of the first scan that had it. Ignored in a report.'}
        title: {type: [string, 'null'], description: 'Only in a report. Up to 256 bytes.'}
        link: {type: [string, 'null'], description: 'Only in a report. Up to 512 bytes; dropped unless it is an http or https URL.'}
    System:
      description: The operating system of an image.
      type: object
      required: [name, coverage]
      properties:
        name: {type: string, description: 'Up to 128 bytes; empty if there is none.'}
        coverage: {type: string, enum: [covered, endoflife, uncovered]}
    State:
      description: The state of an image. The worst platform decides.
      type: object
      required: [pull, reason, signed_by, scan, findings, immutable, runs]
      properties:
        pull: {type: string, enum: [served, warned, unknown, blocked], description: 'For callers who are not exempt.'}
        reason: {type: [string, 'null'], description: 'Null if it is served.'}
        signed_by: {type: array, items: {type: string}, description: 'Keys of the policy that have signed every platform.'}
        scan: {type: [string, 'null'], enum: [scanned, endoflife, uncovered, missing, failed, null], description: 'Null for an artifact, and before the first scanner.'}
        findings: {oneOf: [{$ref: '#/components/schemas/Counts'}, {type: 'null'}], description: 'Null if none are known, unless scan is scanned.'}
        immutable: {type: boolean, description: 'Of the tag.'}
        runs: {$ref: '#/components/schemas/Runs'}
    FindingList:
      description: The report of the last successful scan.
      type: object
      required: [repository, digest, at, database, system, failure, counts, findings, unlisted]
      properties:
        repository: {type: string}
        digest: {type: string}
        at: {type: string, format: date-time}
        database: {type: string, format: date-time}
        system: {oneOf: [{$ref: '#/components/schemas/System'}, {type: 'null'}], description: 'Null if the scanner has named none.'}
        failure: {type: [string, 'null'], description: 'Reason why a later attempt has failed.'}
        counts: {$ref: '#/components/schemas/Counts'}
        findings: {type: array, items: {$ref: '#/components/schemas/Finding'}, description: 'Those that pass the filters.'}
        unlisted: {type: integer, description: 'Number of findings that are left out, because the whole report is missing or cannot be read.'}
    Trust:
      description: The verdicts of the trust rules, and the last scan.
      type: object
      required: [rules, scan, failure]
      properties:
        rules: {type: array, items: {$ref: '#/components/schemas/Ruling'}}
        scan: {oneOf: [{$ref: '#/components/schemas/Scan'}, {type: 'null'}], description: 'Null until one has succeeded.'}
        failure: {type: [string, 'null'], description: 'Reason why the last attempt has failed.'}
    Ruling:
      description: The verdict of one rule, for callers who are not exempt.
      type: object
      required: [rule, outcome, reason]
      properties:
        rule: {type: integer, description: 'From 1; 0 for a blocked digest.'}
        namespace: {type: string, description: Set if the rule is in the document of this namespace.}
        outcome: {type: string, enum: [passes, warns, blocks]}
        reason: {type: string}
    Scan:
      description: A result.
      type: object
      required: [at, database, counts, findings, unlisted, system]
      properties:
        at: {type: string, format: date-time}
        database: {type: string, format: date-time, description: 'Time at which the database of the scanner was made.'}
        counts: {$ref: '#/components/schemas/Counts'}
        findings: {type: array, items: {$ref: '#/components/schemas/Finding'}, description: 'The worst 100.'}
        unlisted: {type: integer, description: 'Number of the others.'}
        system: {oneOf: [{$ref: '#/components/schemas/System'}, {type: 'null'}], description: 'Null if the scanner has named none.'}
    Affected:
      description: One page of a search. Its totals and its coverage are those of the whole search.
      type: object
      required: [images, groups, totals, running, coverage, uncertain, unscanned, next]
      properties:
        images: {type: array, items: {$ref: '#/components/schemas/Case'}, description: 'The rows by image; up to 100.'}
        groups: {type: array, items: {$ref: '#/components/schemas/Group'}, description: 'The rows by CVE or by package.'}
        totals: {$ref: '#/components/schemas/Counts'}
        running: {type: integer, description: 'Number of the matching images that run. totals has all, by their worst match.'}
        coverage: {$ref: '#/components/schemas/Searched'}
        uncertain: {type: integer, description: 'The sum of coverage.unreadable and coverage.pending on the first page (plus 1 if it is cut), and 0 on all others.'}
        unscanned: {type: integer, description: 'The same for coverage.unscanned.'}
        next: {$ref: '#/components/schemas/Next'}
    Group:
      description: A vulnerability or a package, with its worst finding, and its images by severity.
      type: object
      required: [name, finding, images, running]
      properties:
        name: {type: string}
        finding: {$ref: '#/components/schemas/Finding'}
        images: {$ref: '#/components/schemas/Counts'}
        running: {type: integer}
    Searched:
      description: The extent of a search, in numbers of images.
      type: object
      required: [scanned, unscanned, uncovered, end_of_life, unreadable, pending, running_absent, oldest_database, is_limited_by_rights, is_cut]
      properties:
        scanned: {type: integer}
        unscanned: {type: integer}
        uncovered: {type: integer, description: 'Scanned, but the scanner does not cover their system or content.'}
        end_of_life: {type: integer, description: 'Scanned, but their system gets no more advisories.'}
        unreadable: {type: integer, description: 'Only their 100 worst findings were searched, because the report cannot be read.'}
        pending: {type: integer, description: 'The same because the time was up. The next search at this node continues.'}
        running_absent: {type: integer, description: 'Reported as running, but deleted or never pushed.'}
        oldest_database: {type: [string, 'null'], format: date-time, description: 'Advisories after this time can be missing.'}
        is_limited_by_rights: {type: boolean, description: 'True if the caller may not pull everywhere in the namespace or registry.'}
        is_cut: {type: boolean, description: 'True if the search has reached its limit of manifests or of groups.'}
    Case:
      description: An image with a finding.
      type: object
      required: [repository, image, index, finding, state]
      properties:
        repository: {type: string}
        image: {$ref: '#/components/schemas/Named'}
        index: {oneOf: [{$ref: '#/components/schemas/Named'}, {type: 'null'}], description: 'An index that lists it.'}
        finding: {$ref: '#/components/schemas/Finding'}
        state: {$ref: '#/components/schemas/State'}
    Wanted:
      description: The question of a scanner.
      type: object
      required: [database]
      properties:
        database: {type: string, format: date-time, description: 'Time at which the database of the scanner was made.'}
        cursor: {type: [string, 'null'], description: 'Empty to begin a pass over all images, then next. Null for the images of the last 10 minutes only.'}
    Due:
      description: Work for a scanner. It is not reserved.
      type: object
      required: [image, next]
      properties:
        image: {type: [string, 'null'], description: 'name@digest'}
        next: {type: [string, 'null'], description: 'The next cursor; null if no pass runs any more.'}
    Report:
      description: The result of a scan, with either findings or failure.
      type: object
      required: [digest, database]
      properties:
        digest: {type: string, description: 'Of the scanned manifest.'}
        database: {type: string, format: date-time, description: 'Time at which the database of the scanner was made.'}
        findings: {type: [array, 'null'], items: {$ref: '#/components/schemas/Finding'}, description: 'Up to 20,000.'}
        system: {$ref: '#/components/schemas/System'}
        failure: {type: [string, 'null'], description: 'Up to 500 bytes.'}
    Recorded:
      description: The effect of a report.
      type: object
      required: [recorded]
      properties:
        recorded: {type: boolean, description: 'False if the image has a result that is newer, or as new as a failure.'}
    FormerImage:
      description: The present tags and state of an earlier target.
      type: object
      required: [tags, state]
      properties:
        tags: {type: array, items: {type: string}, description: 'Up to 20.'}
        state: {$ref: '#/components/schemas/State'}
    Former:
      description: An earlier target of a tag.
      type: object
      required: [digest, set, exists]
      properties:
        digest: {type: string}
        set: {$ref: '#/components/schemas/Stamp'}
        exists: {type: boolean, description: 'False if the image was deleted.'}
    Platform:
      description: A platform of an image.
      type: object
      required: [name, digest, state]
      properties:
        name: {type: string, description: 'For example linux/amd64.'}
        digest: {type: string}
        state: {$ref: '#/components/schemas/State'}
    Content:
      description: The manifest of one platform.
      type: object
      required: [digest, kind, artifact_type, size, layers, layer_count, config_digest, config]
      properties:
        digest: {type: string}
        kind: {$ref: '#/components/schemas/Kind'}
        artifact_type: {type: string}
        size: {type: integer}
        layers: {type: array, items: {$ref: '#/components/schemas/Layer'}, description: 'The first 64.'}
        layer_count: {type: integer}
        config_digest: {type: [string, 'null']}
        config: {oneOf: [{$ref: '#/components/schemas/Config'}, {type: 'null'}], description: 'Null if it cannot be read or is larger than 1 MiB.'}
    Layer:
      description: A layer.
      type: object
      required: [digest, size, description, other_repositories]
      properties:
        digest: {type: string}
        size: {type: integer}
        description: {type: string, description: 'The command that made it, its title or its media type.'}
        other_repositories: {type: [integer, 'null'], description: 'Null unless the caller may pull from all repositories.'}
    Config:
      description: Config of an image or chart.
      type: object
      required: [command, user, directory, ports, environment, labels]
      properties:
        command: {type: array, items: {type: string}}
        user: {type: string}
        directory: {type: string}
        ports: {type: array, items: {type: string}}
        environment: {type: array, items: {type: string}}
        labels: {type: object, additionalProperties: {type: string}}
    Attached:
      description: A referrer. Signatures are not verified.
      type: object
      required: [kind, artifact_type, digest, sbom]
      properties:
        kind: {$ref: '#/components/schemas/Kind'}
        artifact_type: {type: string}
        digest: {type: string}
        sbom: {type: [string, 'null'], description: 'Digest of its blob with an SBOM.'}
    Deletion:
      description: Consequences of deleting whole images.
      type: object
      required: [images, freed, freed_at, until]
      properties:
        images: {type: array, items: {$ref: '#/components/schemas/Doomed'}}
        freed: {type: integer, description: 'Includes layers of other repositories, unless the caller may pull from all.'}
        freed_at: {type: [string, 'null'], format: date-time, description: 'Null while garbage collection is paused.'}
        until: {type: string, format: date-time, description: 'They could be restored until then.'}
    Doomed:
      description: A selected image.
      type: object
      required: [digest, selected_tags, other_tags, other_tag_count, immutable_tags, indexes, runs]
      properties:
        digest: {type: string}
        selected_tags: {type: array, items: {type: string}}
        other_tags: {type: array, items: {type: string}, description: 'Some of the tags that would go with it.'}
        other_tag_count: {type: integer}
        immutable_tags: {type: array, items: {type: string}, description: 'If there is one, neither it nor the image can be deleted.'}
        indexes: {type: array, items: {$ref: '#/components/schemas/Named'}, description: 'If there is one, the image cannot be deleted.'}
        runs: {$ref: '#/components/schemas/Runs'}
    Runs: {type: array, items: {type: string}, description: Some of the sources that report the image as running.}
    Running:
      description: The images that a cluster or a host runs.
      type: object
      required: [images]
      properties:
        images: {type: array, items: {type: string}, description: 'Up to 50,000 references, with or without a host.'}
        silence_ms: {type: integer, description: 'The source is a problem after this time without a report. The default is 25 hours.'}
    Accepted:
      description: The effect of a report.
      type: object
      required: [protected, unknown, changed]
      properties:
        protected: {type: integer, description: Number of references to content of this registry.}
        unknown: {type: integer, description: 'Number of the others, and of those that the caller may not report.'}
        unmatched: {type: array, items: {type: string}, description: 'The first 1,000 of those.'}
        changed: {type: boolean, description: True if it differs from the last report.}
        restored: {type: array, items: {type: string}, description: Images that the report has brought back from the trash.}
        deleted: {type: array, items: {type: string}, description: 'Images that stay there, because somebody has deleted them.'}
    References:
      description: Tags and manifests to change.
      type: object
      required: [references]
      properties:
        references: {type: array, items: {type: string}, description: '1 to 100 tags or digests. With tag@digest, the tag must point to this digest.'}
    Results:
      description: One result for each reference, in their order.
      type: object
      required: [results]
      properties:
        results: {type: array, items: {$ref: '#/components/schemas/Result'}}
    Result:
      description: Result of one change. After UNAVAILABLE it may still take effect.
      type: object
      required: [reference, error]
      properties:
        reference: {type: string}
        error: {oneOf: [{$ref: '#/components/schemas/Error'}, {type: 'null'}], description: 'Null after a success.'}
    Cluster:
      description: The cluster as one node knows it.
      type: object
      required: [seen_by, problem, problems, nodes, size, blobs, uploads, damaged_blobs, collection, pause_reason, freed_in_a_day, freed_limit, queues, replication]
      properties:
        replication: {type: array, items: {$ref: '#/components/schemas/ReplicationRule'}}
        sites: {type: array, items: {$ref: '#/components/schemas/SiteRole'}}
        stateless: {$ref: '#/components/schemas/OpFleet'}
        seen_by: {type: [integer, 'null'], description: 'Id of this node.'}
        problem: {type: [string, 'null'], description: 'The most important problem and its remedy.'}
        problems: {type: array, items: {$ref: '#/components/schemas/Problem'}}
        nodes: {type: array, items: {$ref: '#/components/schemas/Node'}}
        size: {type: integer}
        blobs: {type: integer}
        uploads: {type: integer}
        damaged_blobs: {type: integer}
        collection: {type: string, description: 'Mode of garbage collection (on, paused or verify).'}
        pause_reason: {type: string}
        freed_in_a_day: {type: integer}
        freed_limit: {type: integer, description: 'Above it, garbage collection pauses itself.'}
        queues: {type: array, items: {$ref: '#/components/schemas/Queue'}}
    Node:
      description: A member.
      type: object
      required: [id, name, address, voter, leader, silent, lag, version, disk_free]
      properties:
        id: {type: integer}
        name: {type: string}
        address: {type: string}
        voter: {type: boolean}
        leader: {type: boolean}
        silent: {type: boolean, description: 'True after 1 s without an answer.'}
        lag: {type: [integer, 'null'], description: 'Log entries that it has not applied yet.'}
        version: {type: [string, 'null']}
        disk_free: {type: [integer, 'null']}
    Queue:
      description: A queue of garbage collection.
      type: object
      required: [name, description, goes, waiting, due, more]
      properties:
        name: {type: string}
        description: {type: string}
        goes: {type: string, description: 'Time at which entries leave, in words.'}
        waiting: {type: integer}
        due: {type: integer}
        more: {type: boolean, description: 'True if the count reached its limit.'}
    SiteRole:
      description: The role of this cluster in a replication rule with another Flotilla.
      type: object
      required: [id, repositories, role, heard, problem]
      properties:
        id: {type: string, description: 'Name of the rule. For a rule of the other site, `@` and the id of that site follow.'}
        repositories: {type: array, items: {type: string}}
        role: {type: string, enum: [home, replica, standby, taking over, handing over]}
        heard: {type: [string, 'null'], format: date-time, description: 'For a rule of the other site, its last recorded visit.'}
        account: {type: [string, 'null'], description: 'For a rule of the other site, the account that has made the pairing.'}
        ended: {type: boolean, description: 'True if that account has lost its right, so that the pairing has no effect.'}
        problem: {type: [string, 'null']}
    ReplicationRule:
      description: The state of a replication rule.
      type: object
      required: [name, direction, url, paused, waiting, failing, held, stopped_deletes, reported, oldest, compared, problem, items]
      properties:
        name: {type: string}
        direction: {type: string, enum: [to, from]}
        url: {type: string}
        paused: {type: boolean}
        waiting: {type: integer, description: 'Items that it still has to look at, including the next three.'}
        failing: {type: integer}
        held: {type: integer, description: 'Tags that it does not replace without an operator.'}
        stopped_deletes: {type: integer}
        reported: {type: integer, description: 'Differences that stay.'}
        oldest: {type: [string, 'null'], format: date-time}
        compared: {type: [string, 'null'], format: date-time}
        problem: {type: [string, 'null']}
        lag_seconds: {type: integer, description: Age of the oldest change that the target may lack.}
        items: {type: array, items: {$ref: '#/components/schemas/ReplicationItem'}}
    Problem:
      description: A problem of a node or of the cluster.
      type: object
      required: [source, severity, text, next_step, nodes]
      properties:
        source: {type: string, description: 'The feature that reports it.'}
        severity: {type: string, enum: [critical, warning]}
        text: {type: string}
        next_step: {type: string}
        nodes: {type: array, items: {type: integer}, description: 'Ids of the nodes that report it about themselves.'}
        remedies: {type: array, items: {type: string}, description: 'Ways to solve it, best first; see OpRemedy.'}
    ReplicationItem:
      description: Something that is not as at the source.
      type: object
      required: [name, state, reason]
      properties:
        name: {type: string}
        state: {type: string, enum: [failing, held, reported]}
        reason: {type: string}
    Logins:
      description: Logins, the newest first.
      type: object
      required: [logins, count]
      properties:
        logins: {type: array, items: {$ref: '#/components/schemas/Login'}}
        count: {type: integer}
    Login:
      description: A login of a client or of the web page.
      type: object
      required: [id, user, groups, began, expires, kind, refused]
      properties:
        id: {type: string}
        user: {type: string}
        groups: {type: array, items: {type: string}, description: 'Empty for a person.'}
        display_name: {type: string, description: 'Name that the OpenID provider shows.'}
        began: {type: string, format: date-time}
        expires: {type: string, format: date-time}
        kind: {type: string, enum: [client, page]}
        refused: {type: [string, 'null'], description: 'Reason why it does not work now.'}
    LoginId:
      description: A login to end.
      type: object
      required: [id]
      properties:
        id: {type: string}
    Robots:
      description: Robots, by name.
      type: object
      required: [robots]
      properties:
        robots: {type: array, items: {$ref: '#/components/schemas/Robot'}}
    Robot:
      description: An account for a machine.
      type: object
      required: [name, allow, created, created_by, expires, expired, former_expires, last_used]
      properties:
        name: {type: string, description: 'Also the user name to log in with. It has the namespace if you see another robot of this name.'}
        namespace: {type: string, description: 'Only for the robot of a team.'}
        team: {type: array, items: {type: string}, description: 'Groups and users whose rights limit those of the robot.'}
        received_by: {type: string, description: 'User who has received its secret.'}
        secret: {type: string, description: 'Its password. Only in the answer that creates it.'}
        allow: {type: array, items: {type: string}}
        created: {type: string, format: date-time}
        created_by: {type: [string, 'null'], description: 'Null for an operator.'}
        expires: {type: [string, 'null'], format: date-time}
        expired: {type: boolean}
        former_expires: {type: [string, 'null'], format: date-time, description: 'End of its former secret, while that works.'}
        last_used: {type: [string, 'null'], format: date}
    NewRobot:
      description: A robot to create.
      type: object
      required: [name, allow]
      properties:
        name: {type: string}
        allow: {type: array, items: {type: string}, description: 'Entries like pay/**:pull,push.'}
        life: {type: string, default: 90d, description: 'Life of its secret, or never.'}
    Rotation:
      description: A robot that gets a new secret.
      type: object
      required: [name]
      properties:
        name: {type: string}
        overlap: {type: string, default: 1d, description: 'Time for which the present secret still works, or 0.'}
        life: {type: string, description: 'Life of the new secret; by default, that of the present one.'}
    RobotName:
      description: A robot.
      type: object
      required: [name]
      properties:
        name: {type: string}
