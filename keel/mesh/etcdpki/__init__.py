"""Issues and checks etcd's X.509 certificates. Other programs may import the names below.

No function here uses the disk, the network or the clock. The caller passes the keys, the serial
numbers and the current time. A key is a `Secret` that holds unencrypted PKCS #8 PEM.

A root signs one intermediate certificate per member, and each member signs its own leaves:

    new_root -> sign_intermediate -> member_leaf, client_leaf

Input that breaks a rule raises `PkiRejected`.
"""

from keel.mesh.etcdpki.certs import (
    Algorithm as Algorithm,
    Authority as Authority,
    Generation as Generation,
)
from keel.mesh.etcdpki.issue import (
    MAX_CHAIN as MAX_CHAIN,
    MAX_REQUEST_BYTES as MAX_REQUEST_BYTES,
    SERIAL_BYTES as SERIAL_BYTES,
    Credential as Credential,
    Request as Request,
    check_request as check_request,
    client_leaf as client_leaf,
    encode_credential as encode_credential,
    member_leaf as member_leaf,
    new_request as new_request,
    new_root as new_root,
    parse_credential as parse_credential,
    sign_intermediate as sign_intermediate,
    sign_leaf as sign_leaf,
)
from keel.mesh.etcdpki.profile import (
    BACKDATED as BACKDATED,
    INTERMEDIATE_LIFE as INTERMEDIATE_LIFE,
    LEAF_LIFE as LEAF_LIFE,
    ROOT_LIFE as ROOT_LIFE,
)
from keel.results.errors import PkiRejected as PkiRejected
from keel.values.types import Secret as Secret
