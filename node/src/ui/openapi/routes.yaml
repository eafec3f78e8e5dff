# The routes of /api/v1, and the schemas that they use. The server adds operations.yaml, which refers to these schemas, too.
openapi: 3.1.0
info:
  title: Flotilla
  version: '1'
  description: >-
    The API of a Flotilla registry. Sizes are in bytes. Later versions may add fields. A token needs the scope
    repository:NAME:pull to read a repository, repository:NAME:delete to change it, and registry:catalog:* otherwise.
servers: [{url: .}]
security: [{}, {basic: []}, {bearer: []}]
paths:
  /repositories:
    get:
      operationId: listRepositories
      tags: [images]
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
      tags: [images]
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
      tags: [images]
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
      tags: [images]
      summary: List manifests that have no tag and belong to no other manifest (needs `push` or `delete`)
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
      tags: [images]
      summary: List deleted tags and manifests that can be restored (needs `push` or `delete`)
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
      tags: [images]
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
      tags: [images]
      summary: Find the images that contain a manifest or blob
      parameters:
        - $ref: '#/components/parameters/digest'
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Holders'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /findings:
    get:
      operationId: listAffected
      tags: [trust]
      summary: List vulnerabilities by image, CVE or package, running images first and then by severity
      parameters:
        - $ref: '#/components/parameters/namespace'
        - $ref: '#/components/parameters/severity'
        - $ref: '#/components/parameters/fixable'
        - {name: by, in: query, schema: {type: string, enum: [image, cve, package], default: image}}
        - {name: format, in: query, schema: {type: string, enum: [json, csv]}, description: 'Export up to 10,000 rows in this format.'}
        - $ref: '#/components/parameters/cursor'
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Affected'}}, text/csv: {schema: {type: string}}}}
        default: {$ref: '#/components/responses/Errors'}
  /findings/{finding}:
    get:
      operationId: findAffected
      tags: [trust]
      summary: Search vulnerabilities by ID or package name
      parameters:
        - {name: finding, in: path, required: true, schema: {type: string}, description: 'Case-insensitive substring of an ID or package name. A complete CVE ID is matched exactly.'}
        - $ref: '#/components/parameters/namespace'
        - $ref: '#/components/parameters/severity'
        - $ref: '#/components/parameters/fixable'
        - {name: by, in: query, schema: {type: string, enum: [image, cve, package], default: image}}
        - {name: format, in: query, schema: {type: string, enum: [json, csv]}, description: 'Export up to 10,000 rows in this format.'}
        - $ref: '#/components/parameters/cursor'
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Affected'}}, text/csv: {schema: {type: string}}}}
        default: {$ref: '#/components/responses/Errors'}
  /reports/{image}:
    get:
      operationId: getReport
      tags: [trust]
      summary: Get the vulnerability report for one platform, sorted by package
      parameters:
        - {name: image, in: path, required: true, schema: {type: string}, description: name@digest}
        - {name: text, in: query, schema: {type: string}, description: 'Substring of an ID, package name or title.'}
        - $ref: '#/components/parameters/severity'
        - $ref: '#/components/parameters/fixable'
        - {name: format, in: query, schema: {type: string, enum: [json, csv], default: json}}
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/FindingList'}}, text/csv: {schema: {type: string}}}}
        default: {$ref: '#/components/responses/Errors'}
  /scans:
    post:
      operationId: nextScan
      tags: [trust]
      summary: Get the next image to scan (requires the scan permission)
      security: [{basic: []}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: '#/components/schemas/Wanted'}}}}
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Due'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /scans/{image}:
    post:
      operationId: recordScan
      tags: [trust]
      summary: Submit a scan result (up to 8 MiB)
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
      tags: [retention]
      summary: Replace the list of running images for a source (up to 8 MiB; requires the report permission)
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
      tags: [images]
      summary: Preview a deletion (needs `push` or `delete`)
      parameters:
        - $ref: '#/components/parameters/name'
        - $ref: '#/components/parameters/reference'
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Deletion'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /delete/{name}:
    post:
      operationId: delete
      tags: [images]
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
      tags: [images]
      summary: Restore tags with their manifests, or manifests with their tags
      parameters:
        - $ref: '#/components/parameters/name'
      requestBody: {required: true, content: {application/json: {schema: {$ref: '#/components/schemas/References'}}}}
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Results'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /robots:
    get:
      operationId: listRobots
      tags: [robots]
      summary: List the robot accounts for the repositories that the user manages
      security: [{basic: []}]
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Robots'}}}}
        default: {$ref: '#/components/responses/Errors'}
    post:
      operationId: createRobot
      tags: [robots]
      summary: Create a robot account with a subset of the user's permissions
      security: [{basic: []}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: '#/components/schemas/CreateRobot'}}}}
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Credentials'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /robots/rotate:
    post:
      operationId: rotateRobot
      tags: [robots]
      summary: Rotate the secret of a robot account; a team robot account can rotate its own
      security: [{basic: []}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: '#/components/schemas/RotateRobot'}}}}
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Credentials'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /robots/delete:
    post:
      operationId: deleteRobot
      tags: [robots]
      summary: Delete a robot account
      security: [{basic: []}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: '#/components/schemas/DeleteRobot'}}}}
      responses:
        '200': {description: Success, content: {application/json: {schema: {type: object, properties: {}}}}}
        default: {$ref: '#/components/responses/Errors'}
  /logins:
    get:
      operationId: listLogins
      tags: [accounts]
      summary: List the logins of the current LDAP or OIDC user
      security: [{basic: []}]
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Logins'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /logins/end:
    post:
      operationId: endLogin
      tags: [accounts]
      summary: Revoke a login of the current user
      security: [{basic: []}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: '#/components/schemas/LoginId'}}}}
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Logins'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /password:
    post:
      operationId: changePassword
      tags: [accounts]
      summary: Change the password of a local user (no login required)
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
                new_password: {type: string, description: At least 8 characters and at most 72 bytes.}
      responses:
        '200': {description: Success, content: {application/json: {schema: {type: object}}}}
        default: {$ref: '#/components/responses/Errors'}
  /cluster:
    get:
      operationId: getCluster
      tags: [cluster]
      summary: Get the cluster status (for users in access.observers)
      responses:
        '200': {description: Success, content: {application/json: {schema: {$ref: '#/components/schemas/Cluster'}}}}
        default: {$ref: '#/components/responses/Errors'}
  /openapi.json:
    get:
      operationId: getOpenApi
      tags: [cluster]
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
    severity: {name: severity, in: query, schema: {$ref: '#/components/schemas/Severity'}, description: Only vulnerabilities of this severity or higher.}
    fixable: {name: fixable, in: query, schema: {type: boolean, default: false}, description: Only vulnerabilities that have a fix.}
    name: {name: name, in: path, required: true, schema: {type: string}, description: Slashes need not be escaped.}
    image: {name: image, in: path, required: true, schema: {type: string}, description: 'name:tag or name@digest'}
    digest: {name: digest, in: path, required: true, schema: {type: string}, description: A digest or at least its first 7 digits.}
    q: {name: q, in: query, schema: {type: string}, description: Only names that contain this text.}
    order: {name: order, in: query, schema: {$ref: '#/components/schemas/Order'}}
    cursor: {name: cursor, in: query, schema: {type: string}, description: The `next` value from the previous page.}
    'n': {name: 'n', in: query, schema: {type: integer, minimum: 1, maximum: 100, default: 100}, description: Items per page.}
    platform: {name: platform, in: query, schema: {type: string}, description: Digest of a manifest in the index.}
    reference: {name: reference, in: query, required: true, schema: {type: array, items: {type: string}}, description: Tags or digests.}
  schemas:
    Order: {type: string, enum: [pushed, name, version, size, pulled], default: pushed, description: 'Sort order. Falls back to name for version, size and pulled with more than 10,000 items.'}
    Next: {type: [string, 'null'], description: Cursor of the next page; null on the last one. A short page need not be the last.}
    Kind: {type: string, enum: [image, chart, build cache, model, SBOM, provenance, attestation, signature, SOCI index, artifact, unknown]}
    Errors:
      description: Errors, in the same format as /v2/.
      type: object
      required: [errors]
      properties:
        errors: {type: array, items: {$ref: '#/components/schemas/Error'}}
    Error:
      description: An error.
      type: object
      required: [code, message]
      properties:
        code: {type: string, description: 'The kind of error, such as NOT_FOUND or ALREADY_EXISTS. docs/api.md lists all codes.'}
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
      description: A folder, including the repository with the same name.
      type: object
      required: [used, quota]
      properties:
        used: {type: integer, description: 'Sum of `used` over its repositories.'}
        quota: {type: [integer, 'null']}
    Pulled: {type: [string, 'null'], format: date-time, description: 'Last recorded pull. The actual last pull can be up to a day later.'}
    Folder:
      description: A folder.
      type: object
      required: [name, repositories, more]
      properties:
        name: {type: string, description: 'Ends with a slash.'}
        repositories: {type: integer, description: 'Counted up to 99.'}
        more: {type: boolean, description: 'True if the folder has more repositories than were counted.'}
    Marks:
      description: Repository attributes, included in repository and tag lists.
      type: object
      required: [public, cached, description, newest_tag, kind, state]
      properties:
        public: {type: boolean, description: 'True if anonymous pulls are allowed.'}
        cached: {type: boolean}
        description: {type: string, description: 'First line of the description, up to 140 characters.'}
        newest_tag: {type: [string, 'null']}
        kind: {type: [string, 'null'], description: 'Kind of the newest tag.'}
        state: {oneOf: [{$ref: '#/components/schemas/State'}, {type: 'null'}], description: 'State of the newest tag; null if it cannot be determined within a second.'}
    Repository:
      description: A repository.
      type: object
      required: [name, tags, size, used, created, pushed, pulled]
      properties:
        name: {type: string}
        marks: {$ref: '#/components/schemas/Marks'}
        tags: {type: integer}
        size: {type: integer, description: 'Total size of its blobs and manifests. Other repositories may share blobs.'}
        used: {type: [integer, 'null'], description: 'Quota usage, which is the size of the blobs that its images reference. Null until calculated.'}
        pulls: {type: integer, description: 'Number of pulls. Can lag by up to five minutes.'}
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
        platforms: {type: array, items: {type: string}, description: 'Up to 20.'}
        platform_unknown: {type: boolean, description: 'Present and true if the blob store has not delivered the config, which has the platform, within 5 s.'}
        size: {type: [integer, 'null'], description: 'Size of the layers and config of the first platform.'}
        attached: {type: array, items: {$ref: '#/components/schemas/Kind'}, description: 'Distinct kinds of attached artifacts.'}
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
      description: An image or artifact. Strings are truncated to about 240 bytes, and lists to 20 or 30 items.
      type: object
      required: [repository, tag, digest, media_type, pushed, platforms, content, annotations, attached, tags, tag_count, indexes, subject, pulled, runs, kept, history, former_images, trust, state]
      properties:
        repository: {type: string}
        tag: {type: [string, 'null']}
        digest: {type: string}
        media_type: {type: string}
        pushed: {$ref: '#/components/schemas/Stamp'}
        platforms: {type: array, items: {$ref: '#/components/schemas/Platform'}}
        content: {oneOf: [{$ref: '#/components/schemas/Content'}, {type: 'null'}], description: 'Null if the selected platform is missing from the registry.'}
        annotations: {type: object, additionalProperties: {type: string}}
        attached: {type: array, items: {$ref: '#/components/schemas/Attached'}}
        tags: {type: array, items: {type: string}}
        tag_count: {type: integer}
        indexes: {type: array, items: {$ref: '#/components/schemas/Named'}, description: 'Indexes that list it.'}
        subject: {oneOf: [{$ref: '#/components/schemas/Named'}, {type: 'null'}], description: 'The manifest that it is attached to.'}
        pulled: {$ref: '#/components/schemas/Pulled'}
        runs: {$ref: '#/components/schemas/Runs'}
        kept: {oneOf: [{$ref: '#/components/schemas/Kept'}, {type: 'null'}], description: 'Null unless a policy rule matches the tag, or retention or garbage collection would delete the untagged image.'}
        history: {type: array, items: {$ref: '#/components/schemas/Former'}, description: 'Up to 10 earlier targets of the tag, newest first. Empty without the `push` or `delete` permission.'}
        former_images: {type: object, additionalProperties: {$ref: '#/components/schemas/FormerImage'}, description: 'The earlier targets that still exist, by digest.'}
        trust: {oneOf: [{$ref: '#/components/schemas/Trust'}, {type: 'null'}], description: 'Trust status of the selected platform; null if there is no trust rule and no scan.'}
        state: {$ref: '#/components/schemas/State'}
    Kept:
      description: Retention and immutability status of a tag or an untagged image.
      type: object
      required: [immutable, until, reason]
      properties:
        immutable: {type: boolean}
        until: {type: [string, 'null'], format: date-time, description: 'When retention deletes it, unless it is pushed or pulled again.'}
        reason: {type: string, description: 'Human-readable description of the rule.'}
    Severity: {type: string, enum: [unknown, low, medium, high, critical]}
    Counts:
      description: Vulnerability counts by severity.
      type: object
      required: [critical, high, medium, low, unknown]
      properties:
        critical: {type: integer}
        high: {type: integer}
        medium: {type: integer}
        low: {type: integer}
        unknown: {type: integer}
    Finding:
      description: A vulnerability in a package. Each string is limited to 128 bytes.
      type: object
      required: [id, package, installed, severity, fixed]
      properties:
        id: {type: string}
        package: {type: string}
        installed: {type: string}
        severity: {$ref: '#/components/schemas/Severity'}
        fixed: {type: [string, 'null'], description: 'Version with the fix.'}
        seen: {type: string, format: date-time, description: 'When a scan first detected it. Ignored in a report.'}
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
      description: The state of an image. For a multi-platform image, this is the worst state of any platform.
      type: object
      required: [pull, reason, signed_by, scan, findings, immutable, runs]
      properties:
        pull: {type: string, enum: [served, warned, unknown, blocked], description: 'For callers who are not exempt.'}
        reason: {type: [string, 'null'], description: 'Null if pulls are allowed without a warning.'}
        signed_by: {type: array, items: {type: string}, description: 'Policy keys that have signed every platform.'}
        scan: {type: [string, 'null'], enum: [scanned, endoflife, uncovered, missing, failed, null], description: 'Null for an artifact, and until a scanner is first used.'}
        findings: {oneOf: [{$ref: '#/components/schemas/Counts'}, {type: 'null'}], description: 'Null if none are known, unless scan is scanned.'}
        immutable: {type: boolean, description: 'True if the tag is immutable.'}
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
        system: {oneOf: [{$ref: '#/components/schemas/System'}, {type: 'null'}], description: 'Null if the scanner reported no operating system.'}
        failure: {type: [string, 'null'], description: 'Error from a later scan that failed.'}
        counts: {$ref: '#/components/schemas/Counts'}
        findings: {type: array, items: {$ref: '#/components/schemas/Finding'}, description: 'Vulnerabilities that match the filters.'}
        unlisted: {type: integer, description: 'Number of vulnerabilities omitted because the full report is missing or unreadable.'}
    Trust:
      description: The verdicts of the trust rules, and the last scan.
      type: object
      required: [rules, scan, failure]
      properties:
        rules: {type: array, items: {$ref: '#/components/schemas/Ruling'}}
        scan: {oneOf: [{$ref: '#/components/schemas/Scan'}, {type: 'null'}], description: 'Null until a scan has succeeded.'}
        failure: {type: [string, 'null'], description: 'Error from the last scan, if it failed.'}
    Ruling:
      description: The verdict of one rule, for callers who are not exempt.
      type: object
      required: [rule, outcome, reason]
      properties:
        rule: {type: integer, description: 'Rule number, starting at 1; 0 for a blocked digest.'}
        namespace: {type: string, description: Set if the rule is in the document of this namespace.}
        outcome: {type: string, enum: [passes, warns, blocks]}
        reason: {type: string}
    Scan:
      description: A scan result.
      type: object
      required: [at, database, counts, findings, unlisted, system]
      properties:
        at: {type: string, format: date-time}
        database: {type: string, format: date-time, description: 'Build time of the vulnerability database.'}
        counts: {$ref: '#/components/schemas/Counts'}
        findings: {type: array, items: {$ref: '#/components/schemas/Finding'}, description: 'The 100 most severe vulnerabilities.'}
        unlisted: {type: integer, description: 'Number of vulnerabilities not listed.'}
        system: {oneOf: [{$ref: '#/components/schemas/System'}, {type: 'null'}], description: 'Null if the scanner reported no operating system.'}
    Affected:
      description: One page of search results. Totals and coverage apply to the entire search.
      type: object
      required: [images, groups, totals, running, coverage, uncertain, unscanned, next]
      properties:
        images: {type: array, items: {$ref: '#/components/schemas/Case'}, description: 'The rows by image; up to 100.'}
        groups: {type: array, items: {$ref: '#/components/schemas/Group'}, description: 'The rows by CVE or by package.'}
        totals: {$ref: '#/components/schemas/Counts'}
        running: {type: integer, description: 'Number of matching images that are running. `totals` counts all matching images by highest severity.'}
        coverage: {$ref: '#/components/schemas/Searched'}
        uncertain: {type: integer, description: 'The sum of coverage.unreadable and coverage.pending on the first page (plus 1 if the search is truncated), and 0 on all others.'}
        unscanned: {type: integer, description: 'The same for coverage.unscanned.'}
        next: {$ref: '#/components/schemas/Next'}
    Group:
      description: A vulnerability or a package, with its most severe match and its image counts by severity.
      type: object
      required: [name, finding, images, running]
      properties:
        name: {type: string}
        finding: {$ref: '#/components/schemas/Finding'}
        images: {$ref: '#/components/schemas/Counts'}
        running: {type: integer}
    Searched:
      description: Search coverage, as image counts.
      type: object
      required: [scanned, unscanned, uncovered, end_of_life, unreadable, pending, running_absent, oldest_database, is_limited_by_rights, is_cut]
      properties:
        scanned: {type: integer}
        unscanned: {type: integer}
        uncovered: {type: integer, description: 'Scanned, but the scanner does not support their operating system or content.'}
        end_of_life: {type: integer, description: 'Scanned, but their operating system is end-of-life and no longer receives advisories.'}
        unreadable: {type: integer, description: 'Only their 100 most severe vulnerabilities were searched, because the report is unreadable.'}
        pending: {type: integer, description: 'Partially searched in the same way, because the search timed out. The next search on this node continues.'}
        running_absent: {type: integer, description: 'Reported as running, but deleted or never pushed.'}
        oldest_database: {type: [string, 'null'], format: date-time, description: 'Advisories after this time can be missing.'}
        is_limited_by_rights: {type: boolean, description: 'True if the caller cannot pull from every repository in the namespace or registry.'}
        is_cut: {type: boolean, description: 'True if the search has reached its limit of manifests or of groups.'}
    Case:
      description: An image with a vulnerability.
      type: object
      required: [repository, image, index, finding, state]
      properties:
        repository: {type: string}
        image: {$ref: '#/components/schemas/Named'}
        index: {oneOf: [{$ref: '#/components/schemas/Named'}, {type: 'null'}], description: 'An index that lists it.'}
        finding: {$ref: '#/components/schemas/Finding'}
        state: {$ref: '#/components/schemas/State'}
    Wanted:
      description: A scanner's request for work.
      type: object
      required: [database]
      properties:
        database: {type: string, format: date-time, description: 'Build time of the vulnerability database.'}
        cursor: {type: [string, 'null'], description: 'Empty to start a pass over all images, then the `next` value. Null for only the images from the last 10 minutes.'}
    Due:
      description: Work for a scanner. It is not reserved.
      type: object
      required: [image, next]
      properties:
        image: {type: [string, 'null'], description: 'name@digest'}
        next: {type: [string, 'null'], description: 'The next cursor; null if no pass is in progress.'}
    Report:
      description: The result of a scan, with either `findings` or `failure`.
      type: object
      required: [digest, database]
      properties:
        digest: {type: string, description: 'Digest of the scanned manifest.'}
        database: {type: string, format: date-time, description: 'Build time of the vulnerability database.'}
        findings: {type: [array, 'null'], items: {$ref: '#/components/schemas/Finding'}, description: 'Up to 20,000.'}
        system: {$ref: '#/components/schemas/System'}
        failure: {type: [string, 'null'], description: 'Up to 500 bytes.'}
    Recorded:
      description: The effect of a report.
      type: object
      required: [recorded]
      properties:
        recorded: {type: boolean, description: 'False if the image already has a newer result, or if the report is a failure and the existing result is equally recent.'}
    FormerImage:
      description: The current tags and state of an earlier target.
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
        model: {$ref: '#/components/schemas/Model'}
    Model:
      description: What a machine learning model states about itself. What it does not state is empty.
      type: object
      required: [format, architecture, parameters, quantization, license]
      properties:
        format: {type: string}
        architecture: {type: string}
        parameters: {type: string}
        quantization: {type: string}
        license: {type: string}
    Layer:
      description: A layer.
      type: object
      required: [digest, size, description, other_repositories]
      properties:
        digest: {type: string}
        size: {type: integer}
        description: {type: string, description: 'The command that created it, its file name or its media type.'}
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
      description: Preview of an image deletion.
      type: object
      required: [images, freed, freed_at, until]
      properties:
        images: {type: array, items: {$ref: '#/components/schemas/Doomed'}}
        freed: {type: integer, description: 'Includes layers of other repositories, unless the caller may pull from all.'}
        freed_at: {type: [string, 'null'], format: date-time, description: 'Null while garbage collection is paused.'}
        until: {type: string, format: date-time, description: 'The images would be restorable until this time.'}
    Doomed:
      description: A selected image.
      type: object
      required: [digest, selected_tags, other_tags, other_tag_count, tags_version, immutable_tags, indexes, runs]
      properties:
        digest: {type: string}
        selected_tags: {type: array, items: {type: string}}
        other_tags: {type: array, items: {type: string}, description: 'Some of the other tags that would also be deleted.'}
        other_tag_count: {type: integer}
        tags_version: {type: string, description: 'Changes with the tags of the image. Pass it to the operation DeleteImage.'}
        immutable_tags: {type: array, items: {type: string}, description: 'Immutable tags. Neither these tags nor their image can be deleted.'}
        indexes: {type: array, items: {$ref: '#/components/schemas/Named'}, description: 'Indexes that reference the image and prevent its deletion.'}
        runs: {$ref: '#/components/schemas/Runs'}
    Runs: {type: array, items: {type: string}, description: Some of the sources that report the image as running.}
    Running:
      description: The images that a cluster or a host runs.
      type: object
      required: [images]
      properties:
        images: {type: array, items: {type: string}, description: 'Up to 50,000 references, with or without a host.'}
        silence_ms: {type: integer, description: 'A problem is raised if the source sends no report for this long. The default is 25 hours.'}
    Accepted:
      description: The effect of a report.
      type: object
      required: [protected, unknown, changed]
      properties:
        protected: {type: integer, description: Number of references to content of this registry.}
        unknown: {type: integer, description: 'Number of other references, including those that the caller is not permitted to report.'}
        unmatched: {type: array, items: {type: string}, description: 'The first 1,000 unknown references.'}
        changed: {type: boolean, description: True if it differs from the last report.}
        restored: {type: array, items: {type: string}, description: Images restored from the trash because of this report.}
        deleted: {type: array, items: {type: string}, description: 'Images that remain in the trash because they were deleted manually.'}
    References:
      description: Tags and manifests to change.
      type: object
      required: [references]
      properties:
        references: {type: array, items: {type: string}, description: '1 to 100 tags or digests. With tag@digest, the tag must point to this digest.'}
    Results:
      description: One result for each reference, in request order.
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
      description: Cluster status as seen by one node.
      type: object
      required: [seen_by, problem, problems, nodes, size, blobs, uploads, damaged_blobs, collection, pause_reason, freed_in_a_day, freed_limit, queues, replication]
      properties:
        replication: {type: array, items: {$ref: '#/components/schemas/ReplicationRule'}}
        sites: {type: array, items: {$ref: '#/components/schemas/SiteRole'}}
        stateless: {$ref: '#/components/schemas/Fleet'}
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
        freed_limit: {type: integer, description: 'Garbage collection pauses automatically above this limit.'}
        queues: {type: array, items: {$ref: '#/components/schemas/Queue'}}
    Node:
      description: A cluster member.
      type: object
      required: [id, name, address, voter, leader, silent, lag, version, disk_free]
      properties:
        id: {type: integer}
        name: {type: string}
        address: {type: string}
        voter: {type: boolean}
        leader: {type: boolean}
        silent: {type: boolean, description: 'True if the node has been unreachable for more than 1 s.'}
        lag: {type: [integer, 'null'], description: 'Log entries that it has not applied yet.'}
        version: {type: [string, 'null']}
        disk_free: {type: [integer, 'null']}
    Queue:
      description: A garbage collection queue.
      type: object
      required: [name, description, goes, waiting, due, more]
      properties:
        name: {type: string}
        description: {type: string}
        goes: {type: string, description: 'Human-readable description of when entries are deleted.'}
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
        heard: {type: [string, 'null'], format: date-time, description: 'For a rule of the other site, the last recorded contact from that site.'}
        account: {type: [string, 'null'], description: 'For a rule of the other site, the account that created the pairing.'}
        ended: {type: boolean, description: 'True if that account has lost its permission, so the pairing has no effect.'}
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
        waiting: {type: integer, description: 'Pending items, including `failing`, `held` and `stopped_deletes`.'}
        failing: {type: integer}
        held: {type: integer, description: 'Tags that are not overwritten without operator approval.'}
        stopped_deletes: {type: integer}
        reported: {type: integer, description: 'Differences that are reported but not resolved.'}
        oldest: {type: [string, 'null'], format: date-time}
        compared: {type: [string, 'null'], format: date-time}
        problem: {type: [string, 'null']}
        lag_seconds: {type: integer, description: Age of the oldest change that may be missing from the target.}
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
        remedies: {type: array, items: {type: string}, description: 'Ways to solve it, best first; see Remedy.'}
    ReplicationItem:
      description: An item that differs from the source.
      type: object
      required: [name, state, reason]
      properties:
        name: {type: string}
        state: {type: string, enum: [failing, held, reported]}
        reason: {type: string}
    Logins:
      description: Logins, newest first.
      type: object
      required: [logins, count]
      properties:
        logins: {type: array, items: {$ref: '#/components/schemas/Login'}}
        count: {type: integer}
    Login:
      description: A login of a workload, of a client or in the web UI.
      type: object
      required: [id, user, groups, began, expires, kind, refused]
      properties:
        id: {type: string}
        user: {type: string}
        groups: {type: array, items: {type: string}, description: 'Empty for a person.'}
        display_name: {type: string, description: 'Name that the OpenID provider shows.'}
        began: {type: string, format: date-time}
        expires: {type: string, format: date-time}
        kind: {type: string, enum: [workload, client, page]}
        refused: {type: [string, 'null'], description: 'Why the login is currently rejected.'}
    LoginId:
      description: A login to revoke.
      type: object
      required: [id]
      properties:
        id: {type: string}
    Robots:
      description: Robot accounts, sorted by name.
      type: object
      required: [robots]
      properties:
        robots: {type: array, items: {$ref: '#/components/schemas/Robot'}}
    Robot:
      description: A robot account.
      type: object
      required: [name, allow, created, created_by, expires, expired, former_expires, last_used]
      properties:
        name: {type: string, description: 'Also the username for logging in. Includes the namespace if you can see another robot account with this name.'}
        namespace: {type: string, description: 'Set only for team robot accounts.'}
        team: {type: array, items: {type: string}, description: 'Groups and users whose permissions limit those of the robot account.'}
        received_by: {type: string, description: 'User to whom the secret was issued.'}
        allow: {type: array, items: {type: string}}
        created: {type: string, format: date-time}
        created_by: {type: [string, 'null'], description: 'Null for an operator.'}
        expires: {type: [string, 'null'], format: date-time}
        secret_id: {type: string, description: 'Changes with each new secret.'}
        expired: {type: boolean}
        lost_permissions: {type: string, description: 'Reason why the robot account does not have the permissions in `allow`. Set only in a list.'}
        former_expires: {type: [string, 'null'], format: date-time, description: 'Expiry of the previous secret, while it is still valid.'}
        last_used: {type: [string, 'null'], format: date}
        has_harbor_secret: {type: boolean, description: 'Set if its secret was imported from Harbor and has not been rotated since.'}
