/* Certificates in a store of Windows whose keys are in CryptoAPI, as old services have them. Each key is either used,
 * or refused with the names of its certificate and its provider. The store and the containers are the test's own. */
#include <windows.h>

#include <ncrypt.h>
#include <wincrypt.h>

#include "check.h"

#define STORE "RslTestKeys"

typedef struct identity {
    PCCERT_CONTEXT certificate;
    char thumbprint[41];
} identity;

static void delete_container(const wchar_t *container) {
    HCRYPTPROV none;
    CryptAcquireContextW(&none, container, MS_ENHANCED_PROV_W, PROV_RSA_FULL, CRYPT_DELETEKEYSET);
}

/* Makes a key, imports it into a new container, and returns a certificate that refers to that container. */
static identity with_imported_key(wchar_t *container) {
    HCRYPTPROV maker, provider;
    HCRYPTKEY made, imported;
    BYTE blob[4096], subject[256], hash[20];
    DWORD blob_size = sizeof blob, hash_size = sizeof hash;
    CHECK(CryptAcquireContextW(&maker, NULL, MS_ENHANCED_PROV_W, PROV_RSA_FULL, CRYPT_VERIFYCONTEXT));
    CHECK(CryptGenKey(maker, AT_KEYEXCHANGE, 2048u << 16 | CRYPT_EXPORTABLE, &made));
    CHECK(CryptExportKey(made, 0, PRIVATEKEYBLOB, 0, blob, &blob_size));
    CHECK(CryptDestroyKey(made) && CryptReleaseContext(maker, 0));

    delete_container(container);
    CHECK(CryptAcquireContextW(&provider, container, MS_ENHANCED_PROV_W, PROV_RSA_FULL, CRYPT_NEWKEYSET));
    CHECK(CryptImportKey(provider, blob, blob_size, 0, 0, &imported));
    CERT_NAME_BLOB name = {sizeof subject, subject};
    CHECK(CertStrToNameA(X509_ASN_ENCODING, "CN=member", CERT_X500_NAME_STR, NULL, subject, &name.cbData, NULL));
    CRYPT_KEY_PROV_INFO place = {container, MS_ENHANCED_PROV_W, PROV_RSA_FULL, 0, 0, NULL, AT_KEYEXCHANGE};
    identity own = {CertCreateSelfSignCertificate(provider, &name, 0, &place, NULL, NULL, NULL, NULL), ""};
    CHECK(own.certificate != NULL);
    CHECK(CryptDestroyKey(imported) && CryptReleaseContext(provider, 0));

    CHECK(CertGetCertificateContextProperty(own.certificate, CERT_SHA1_HASH_PROP_ID, hash, &hash_size));
    for (size_t i = 0; i < sizeof hash; i++) {
        sprintf(own.thumbprint + 2 * i, "%02x", hash[i]);
    }
    return own;
}

/* Windows opens such a key through CNG. Wine ignores the flag, and returns a handle of CryptoAPI. */
static int opens_through_cng(const identity *own) {
    HCRYPTPROV_OR_NCRYPT_KEY_HANDLE handle;
    DWORD kind;
    BOOL must_free;
    CHECK(CryptAcquireCertificatePrivateKey(own->certificate, CRYPT_ACQUIRE_ONLY_NCRYPT_KEY_FLAG, NULL, &handle, &kind,
                                            &must_free));
    printf("the key specification is %#lx\n", kind);
    fflush(stdout);
    return kind == CERT_NCRYPT_KEY_SPEC;
}

/* Asks for the certificate, and returns what the refusal says after its thumbprint, or NULL if that is nothing. */
static const char *refusal(const identity *own) {
    static char text[4096];
    SAME(rsl_tls_set_thumbprints(own->thumbprint, NULL, 0, 0), RSL_E_TLS);
    rsl_last_error(text, sizeof text);
    puts(text);
    char *ignored = strstr(text, "ignored: ");
    CHECK(ignored != NULL);
    char *reason = strstr(ignored, own->thumbprint);
    return reason == NULL ? NULL : strtok(reason, ";");
}

int main(void) {
    identity usable = with_imported_key(L"rsl-test-usable");
    identity lost = with_imported_key(L"rsl-test-lost");
    identity issuer = with_imported_key(L"rsl-test-issuer");
    delete_container(L"rsl-test-lost");
    delete_container(L"rsl-test-issuer");
    CHECK(CertSetCertificateContextProperty(issuer.certificate, CERT_KEY_PROV_INFO_PROP_ID, 0, NULL));

    const DWORD delete_store = CERT_SYSTEM_STORE_CURRENT_USER | CERT_STORE_DELETE_FLAG;
    CertOpenStore(CERT_STORE_PROV_SYSTEM_A, 0, 0, delete_store, STORE);
    HCERTSTORE store = CertOpenStore(CERT_STORE_PROV_SYSTEM_A, 0, 0, CERT_SYSTEM_STORE_CURRENT_USER, STORE);
    CHECK(store != NULL);
    CHECK(CertAddCertificateContextToStore(store, usable.certificate, CERT_STORE_ADD_ALWAYS, NULL));
    CHECK(CertAddCertificateContextToStore(store, lost.certificate, CERT_STORE_ADD_ALWAYS, NULL));
    CHECK(CertAddCertificateContextToStore(store, issuer.certificate, CERT_STORE_ADD_ALWAYS, NULL));
    CHECK(CertCloseStore(store, 0));

    const int is_usable = opens_through_cng(&usable);
    SAME(rsl_tls_set_certificate_source("winstore:CurrentUser/" STORE), RSL_OK);
    const char *reason;
    if (is_usable) {
        SAME(rsl_tls_set_thumbprints(usable.thumbprint, NULL, 0, 0), RSL_OK);
    } else {
        reason = refusal(&usable);
        CHECK(reason != NULL && strstr(reason, MS_ENHANCED_PROV_A) && strstr(reason, "only through CryptoAPI"));
    }
    reason = refusal(&lost);
    CHECK(reason != NULL && strstr(reason, MS_ENHANCED_PROV_A) && strstr(reason, "Windows reports 0x"));
    /* A certificate without a key is no fault. */
    CHECK(refusal(&issuer) == NULL);

    CertOpenStore(CERT_STORE_PROV_SYSTEM_A, 0, 0, delete_store, STORE);
    delete_container(L"rsl-test-usable");
    puts("done");
    return 0;
}
