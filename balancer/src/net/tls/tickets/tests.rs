use super::*;

const SESSION: &[u8] = b"the session";

fn sharing(secrets: &[u8]) -> Tickets {
    let tickets = Tickets::default();
    tickets.share(secrets.iter().map(|&byte| [byte; 32]).collect());
    tickets
}

#[test]
fn ticket_is_valid_until_the_next_period_ends() {
    for tickets in [Tickets::default(), sharing(&[1])] {
        let ticket = tickets.encrypt_in(10, SESSION).unwrap();
        tickets.encrypt_in(11, SESSION).unwrap();
        assert_eq!(tickets.decrypt_in(11, &ticket).unwrap(), SESSION);
        assert_eq!(tickets.decrypt_in(12, &ticket), None);
    }
}

#[test]
fn random_key_is_forgotten_after_two_periods() {
    let tickets = Tickets::default();
    let ticket = tickets.encrypt_in(10, SESSION).unwrap();
    tickets.encrypt_in(12, SESSION).unwrap();
    assert_eq!(tickets.decrypt_in(10, &ticket), None);
}

#[test]
fn only_a_process_with_the_secret_reads_a_ticket() {
    let (old, new) = (Tickets::default(), Tickets::default());
    let ticket = old.encrypt_in(10, SESSION).unwrap();
    assert_eq!(new.decrypt_in(10, &ticket), None);
    new.import(&old.export());
    assert_eq!(new.decrypt_in(10, &ticket).unwrap(), SESSION);

    let ticket = sharing(&[1]).encrypt_in(10, SESSION).unwrap();
    assert_eq!(sharing(&[2, 1]).decrypt_in(10, &ticket).unwrap(), SESSION);
    assert_eq!(sharing(&[2]).decrypt_in(10, &ticket), None);
}

#[test]
fn damaged_ticket_is_ignored() {
    let tickets = sharing(&[1]);
    let ticket = tickets.encrypt_in(10, SESSION).unwrap();
    for at in 0..ticket.len() {
        let mut damaged = ticket.clone();
        damaged[at] ^= 1;
        assert_eq!(tickets.decrypt_in(10, &damaged), None, "byte {at}");
        assert_eq!(tickets.decrypt_in(10, &ticket[..at]), None, "{at} bytes");
    }
}
